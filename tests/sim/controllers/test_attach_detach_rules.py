"""Tests attach-detach state and messages, and non-graceful decisions on arbitrary states."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from unmoor.model import names
from unmoor.model.core.meta import Condition, ObjectMeta, parse_key
from unmoor.model.core.node import Node, NodeSpec, NodeStatus
from unmoor.model.core.pod import Pod, PodSpec, PodStatus
from unmoor.model.core.taint import Taint
from unmoor.policy.shutdown.controller_manager import ControllerManagerOptions
from unmoor.policy.shutdown.volumes import AttachableVolume, from_unique_name
from unmoor.sim.controllers import attach_detach_rules, pod_gc_rules
from unmoor.sim.controllers.attach_detach_rules import (
    AttachmentState,
    DetachDecision,
    decide_detach,
)
from unmoor.sim.virtual_time import EPOCH

VOLUME = AttachableVolume("v", "driver", "handle")


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ("", (True, None)),  # ASW-1
        ("mount unmount", (False, None)),  # ASW-2
        ("unmount", (False, None)),  # ASW-3
        ("request mount unmount request", (False, 1)),  # ASW-5
        ("request unreport", (True, 1)),  # ASW-6
        ("request unreport desire", (True, None)),  # ASW-7
        ("mount unmount request unreport", (False, 3)),  # ASW-8
        ("unmount mount", (True, None)),
    ],
)
def test_attachment_state_transitions(steps: str, expected: tuple[bool, float | None]) -> None:
    attachment = AttachmentState(VOLUME)
    for now, step in enumerate(steps.split(), start=1):
        attachment = {
            "mount": attachment.with_node_status(
                Node(status=NodeStatus(volumes_in_use=(VOLUME.unique_name,)))
            ),
            "unmount": attachment.with_node_status(Node()),
            "request": attachment.mark_undesired(now),
            "unreport": attachment.mark_unreported(),
            "desire": attachment.mark_desired(is_attached=True),
        }[step]

    assert (attachment.is_mounted, attachment.detach_requested_at) == expected


def test_timeout_needs_more_than_six_minutes() -> None:
    """Covers AD-15."""
    attachment, options = AttachmentState(VOLUME).mark_undesired(0), ControllerManagerOptions()

    assert [decide_detach(attachment, None, at, options) for at in (360, 360.001)] == [
        "wait",
        "timeout",
    ]


@pytest.mark.parametrize(
    ("users", "text"),
    [
        ("", "exclusively attached to one node and can't be attached to another"),  # MA-1
        ("ns1/pod2", "used by pod(s) pod2"),  # MA-2
        ("ns2/pod2", "used by 1 pod(s) in different namespaces"),  # MA-3
        ("ns2/pod2 ns1/pod3", "used by pod(s) pod3 and 1 pod(s) in different namespaces"),  # MA-4
    ],
)
def test_multi_attach_messages(users: str, text: str) -> None:
    message = attach_detach_rules.format_multi_attach_error(
        "volume-name", "ns1", [*map(parse_key, users.split())]
    )

    assert message == f'Multi-Attach error for volume "volume-name" Volume is already {text}'


@pytest.mark.parametrize("field", ["containerStatuses", "initContainerStatuses"])
@pytest.mark.parametrize("state", ["running", "waiting", "terminated"])
def test_terminating_pod_needs_volumes_while_container_runs(field: str, state: str) -> None:
    body = {"metadata": {"deletionTimestamp": EPOCH}, "status": {field: [{"state": {state: {}}}]}}

    assert attach_detach_rules.needs_volumes(msgspec.convert(body, Pod)) is (state == "running")


TAINTS = st.builds(Taint, key=st.just(names.OUT_OF_SERVICE), effect=st.text(max_size=2))
READY = st.builds(Condition, st.just("Ready"), st.sampled_from(["True", "False", "Unknown", ""]))
NODES = st.none() | st.builds(
    Node,
    spec=st.builds(NodeSpec, taints=st.just(()) | st.tuples(TAINTS)),
    status=st.builds(NodeStatus, conditions=st.just(()) | st.tuples(READY)),
)
PODS = st.builds(
    Pod,
    metadata=st.builds(
        ObjectMeta,
        creation_timestamp=st.sampled_from([None, EPOCH]),
        deletion_timestamp=st.sampled_from([None, EPOCH]),
        deletion_grace_period_seconds=st.sampled_from([None, 0, -1, 30]),
        finalizers=st.sampled_from([(), ("hold",)]),
    ),
    spec=st.just(PodSpec(node_name="n")),
    status=st.builds(PodStatus, phase=st.sampled_from(["", "Running", "Failed", "Succeeded", "?"])),
)
OPTIONS = st.builds(
    ControllerManagerOptions,
    disable_force_detach_on_timeout=st.booleans(),
    node_out_of_service_volume_detach=st.booleans(),
)


@given(NODES, st.floats(), OPTIONS)
def test_mounted_volume_detaches_only_by_taint_or_timeout(
    node: Node | None, now: float, options: ControllerManagerOptions
) -> None:
    is_tainted = node and node.spec.taints and options.node_out_of_service_volume_detach
    if (
        decide_detach(AttachmentState(VOLUME).mark_undesired(0), node, now, options)
        != DetachDecision.WAIT
        and not is_tainted
    ):
        assert now > 360
        assert not options.disable_force_detach_on_timeout
        assert node is None or not node.is_ready


@given(st.lists(PODS, max_size=5), NODES, st.integers(-1, 3), OPTIONS)
def test_pod_gc_never_deletes_live_pods(
    pods: list[Pod], node: Node | None, threshold: int, options: ControllerManagerOptions
) -> None:
    chosen = pod_gc_rules.select_over_threshold(pods, threshold)

    assert all(pod.is_terminal for pod in chosen)
    assert not chosen or sum(pod.is_terminal for pod in pods) - len(chosen) >= threshold > 0
    for pod in pods:
        if node and pod_gc_rules.get_gc_reason(pod, node, options):
            assert (pod.is_deleting, node.is_ready, len(node.spec.taints)) == (True, False, 1)


@given(st.sampled_from(["", "kubernetes.io/csi/"]), st.text("a^/"))
def test_unique_volume_name_round_trips_or_is_ignored(prefix: str, suffix: str) -> None:
    volume = from_unique_name(prefix + suffix)

    assert volume is None or volume.unique_name == prefix + suffix
