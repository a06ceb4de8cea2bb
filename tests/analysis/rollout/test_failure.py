"""What the status says while a controller rolls out a good or a bad template."""

import pytest

from tests.support.scenarios.fleet import POOL, running_fleet
from unmoor.analysis.rollout.schema import build_report
from unmoor.analysis.rollout.status import get_status
from unmoor.reports.render.rollout_text import format_report
from unmoor.sim.virtual_time import run

pytestmark = pytest.mark.slow


async def follow(labels, last_state):
    """Return the text of the status every 20 seconds, until it has this state."""
    texts = []
    async with running_fleet(timing__workloadRecoveryTimeout="200s") as fleet:
        await fleet.edit("2", labels)
        for _ in range(60):
            await fleet.idle(20)
            view, now = fleet.store.freeze(), fleet.env.clock.now()
            report = build_report([get_status(view, now, view.node_pool(POOL))])
            texts.append(" ".join(map(str.strip, format_report(report, now.wall))))
            if report.state == last_state:
                return texts
    raise AssertionError(texts[-1])


def test_the_status_leads_with_the_failing_canary_before_and_during_the_halt():
    texts = run(follow({"sim.unmoor.dev/stuck": "ImagePullBackOff"}, "halted"))

    for text, state in zip(texts[-2:], ("failing", "halted"), strict=True):
        headline, remedy = text.split("Fix:")
        assert f"is {state}: pod shop/web" in headline
        assert "ImagePullBackOff" in headline
        assert "revert it" in remedy
        assert "0 done" in text
    assert [text for text in texts if "further evictions" in text] == []


def test_a_good_rollout_is_never_called_failing_or_blocked():
    texts = run(follow({}, "complete"))

    assert all("is in progress." in text for text in texts[:-1])
