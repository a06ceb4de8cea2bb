"""A replay estimates when it will end."""

from unmoor.sim.replay.progress import ProgressEstimate


def test_a_slow_start_stops_counting_in_the_estimate():
    estimate = ProgressEstimate()
    points = ((0, 0), (0.1, 600), (0.2, 660), (0.95, 1110))

    texts = [estimate.describe(share, now_s) for share, now_s in points]

    assert texts == [
        "0%",
        "10%, about 1 h 30 min left",
        "20%, about 8 min left",
        "95%, under 1 min left",
    ]
