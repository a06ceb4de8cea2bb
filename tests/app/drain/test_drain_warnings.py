"""Tests the warnings about pods that a manual drain evicts."""

import pytest

from tests.support.builders import daemon_pod, mirror_pod, moment, pod
from unmoor.app.drain import drain_warnings
from unmoor.app.drain.drain_warnings import DrainWarning
from unmoor.drain.pods import StuckPodTimeouts
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import EmptyDirSource, Volume

SCRATCH = Volume(empty_dir=EmptyDirSource())
DO_NOT_EVICT = {names.DO_NOT_EVICT: "true"}
PROTECTED = {names.DO_NOT_DISRUPT: "true"}
TIMEOUTS = StuckPodTimeouts(60.0)


@pytest.mark.parametrize(
    ("subject", "expected"),
    [
        (pod(volumes=(Volume(),)), ()),
        (pod(owners=()), (DrainWarning.BARE,)),
        (pod(volumes=(Volume(), SCRATCH)), (DrainWarning.EMPTY_DIR,)),
        (pod(annotations=DO_NOT_EVICT), (DrainWarning.DO_NOT_EVICT,)),
        (
            pod(owners=(), volumes=(SCRATCH,), annotations=DO_NOT_EVICT | PROTECTED),
            tuple(DrainWarning),
        ),
        (pod(annotations={names.DO_NOT_DISRUPT: "false"}), ()),
    ],
    ids=["ordinary", "bare", "emptyDir", "do-not-evict", "all", "not protected"],
)
def test_warnings_for_pod(subject: Pod, expected: tuple[DrainWarning, ...]) -> None:
    assert drain_warnings.get_warnings(subject, moment()) == expected


def test_summary_covers_evicted_pods_and_names_first_few() -> None:
    node_pods = [
        *(pod(f"bare-{number}", owners=()) for number in range(5)),
        pod("scratch", volumes=(SCRATCH,)),
        pod("done", owners=(), phase="Succeeded"),
        daemon_pod(),
        mirror_pod(),
    ]

    groups = drain_warnings.group_by_warning(node_pods, moment(), TIMEOUTS)

    assert [(warning, len(pod_names)) for warning, pod_names in groups.items()] == [
        (DrainWarning.BARE, 5),
        (DrainWarning.EMPTY_DIR, 1),
    ]
    assert drain_warnings.describe_warnings(groups) == (
        "evicted anyway: 5 without a controller "
        "(shop/bare-0, shop/bare-1, shop/bare-2 and 2 more); "
        "1 with emptyDir data that is lost (shop/scratch)"
    )


def test_ordinary_pods_have_no_warnings() -> None:
    groups = drain_warnings.group_by_warning([pod()], moment(), TIMEOUTS)

    assert groups == {}
    assert drain_warnings.describe_warnings(groups) == ""
