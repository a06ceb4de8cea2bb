"""The pod events from which the model counts ``consolidateAfter``."""

import pytest

from tests.support import builders
from unmoor.model.moment import rfc3339
from unmoor.sim.karpenter import pod_events

RUNNING, OTHER = builders.pod("web-1"), builders.pod("web-2")
STOPPING = builders.pod("web-1", gone_by=builders.at(130))
EXITED = builders.pod("web-1", gone_by=builders.at(130), phase="Succeeded")


def find_last_event(pods_by_time):
    """Reconcile the node with these pods at each time, and return the last recorded event."""
    memory, written, fixed = None, None, (builders.node(), builders.node_claim())
    for time_s, pods in pods_by_time.items():
        view = builders.make_view(builders.node_pool(), *fixed, *pods)
        step = pod_events.reconcile(view, "m-a", memory, builders.moment(time_s))
        memory = step.memory
        for effect in step.effects:
            written = effect.body["status"].get("lastPodEventTime", written)
    return written


@pytest.mark.parametrize(
    ("changes", "expected_s"),
    [
        pytest.param({100: [RUNNING, OTHER]}, 100, id="bound"),
        pytest.param({100: [STOPPING]}, 100, id="terminating"),
        pytest.param({100: [STOPPING], 125: [EXITED], 140: []}, 125, id="exit"),
        pytest.param({100: [STOPPING], 105: [EXITED], 140: [EXITED]}, 100, id="dropped"),
        pytest.param({100: [STOPPING], 110: [EXITED]}, 110, id="ten seconds later"),
        pytest.param({100: [RUNNING, builders.daemon_pod()]}, None, id="DaemonSet"),
    ],
)
def test_the_last_pod_event(changes, expected_s):
    expected = expected_s and rfc3339(builders.at(expected_s))

    assert find_last_event({0: [RUNNING]} | changes) == expected
