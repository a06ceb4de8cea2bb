"""Timeline entries that the demo tests do not cover."""

import msgspec
import pytest

from tests.support.app.metrics import FakeClock
from tests.support.builders import (
    NOW,
    at,
    condition,
    disruption,
    machine,
    moment,
    node,
    pod,
    replace_fields,
)
from tests.support.lifecycle import lost_node
from tests.support.lifecycle.out_of_service import tainted_env
from unmoor.lifecycle.node_claim.registration import STARTUP_TAINTS_EXIST
from unmoor.model.core.meta import Condition
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.karpenter.node_claim import (
    CLAIM_DRIFTED,
    CLAIM_EMPTY,
    CLAIM_INITIALIZED,
    NodeClaim,
)
from unmoor.model.kinds import MACHINES, PODS
from unmoor.runtime.trace import EffectOutcome, StepRecord
from unmoor.sim.demo.timeline import MAX_REMOVED_NODES, REPEAT_INTERVAL_S, Timeline, TimelineEntry
from unmoor.steps.effects import Create, Nominate
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method, Reason, Verdict


def test_repeated_crash_is_reported_once_and_counted() -> None:
    entries: list[TimelineEntry] = []
    timeline = Timeline(FakeClock(), {}, entries.append)

    for crash in ("KeyError: 'a'", "KeyError: 'a'", "KeyError: 'b'"):
        timeline.on_step(StepRecord("garbage", "all", moment(), 1, Step(), crash=crash))

    messages = [entry.text.removeprefix("a garbage step crashed: ") for entry in entries]
    assert messages == ["KeyError: 'a'", "KeyError: 'b'"]
    assert timeline.counts["crashes"] == 3


class TimelineHarness:
    """A timeline with its clock and recorded entries."""

    def __init__(self) -> None:
        self.clock, self.entries = FakeClock(), list[TimelineEntry]()
        self.timeline = Timeline(self.clock, {}, self.entries.append)

    def texts(self) -> list[str]:
        """Return and clear the recorded messages."""
        messages = [entry.text for entry in self.entries]
        self.entries.clear()
        return messages

    def warn(self, message: str, *pods: str) -> None:
        """Emit one unschedulable warning per pod in a single step; ``{}`` is the pod's name."""
        verdicts = tuple(
            Verdict(
                subject=PODS.ref(name, "shop"),
                method=Method.PROVISIONING,
                reason=Reason.UNPLACEABLE,
                message=message.format(f"shop/{name}"),
                is_warning=True,
            )
            for name in pods or ("web-1",)
        )
        self.timeline.on_step(
            StepRecord("provisioning", "all", moment(), 1, Step(verdicts=verdicts))
        )

    def create_node_claim(self, *pods: str) -> None:
        """Create a machine and nominate these pods to it."""
        create = Create(ref=MACHINES.ref("general-a"), body={}, owner=None, cause="for them")
        nominations = {"machine/general-a": tuple(("shop", pod) for pod in pods)}
        outcomes = (
            EffectOutcome(create),
            EffectOutcome(Nominate(nominations=nominations, cause="planned")),
        )
        self.timeline.on_step(StepRecord("provisioning", "all", moment(), 1, Step(), outcomes))


@pytest.fixture
def harness() -> TimelineHarness:
    return TimelineHarness()


def unschedulable_pod(name: str, message: str) -> Pod:
    not_scheduled = Condition(type="PodScheduled", status="False", message=message)
    status = msgspec.structs.replace(pod().status, phase="Pending", conditions=(not_scheduled,))
    return msgspec.structs.replace(pod(name, on=""), status=status)


def test_warning_is_repeated_on_change_and_after_interval(harness: TimelineHarness) -> None:
    harness.warn("no type has room for cpu 1000")
    harness.warn("no type has room for cpu 1000")
    assert harness.texts() == ["no type has room for cpu 1000"]

    harness.warn("the limit is reached")
    harness.warn("no type has room for cpu 1001")
    assert harness.texts() == ["the limit is reached"], "alternating reasons are reported once each"

    harness.clock.mono += REPEAT_INTERVAL_S
    harness.warn("the limit is reached")
    assert harness.texts() == ["the limit is reached"]


def test_same_warning_for_several_pods_is_one_entry(harness: TimelineHarness) -> None:
    harness.warn("cannot schedule {}: the limit", "web-1", "web-2", "db-0", "db-1", "db-2")
    others = "shop/web-2, shop/db-0, shop/db-1 and 1 more"
    assert harness.texts() == [f"cannot schedule shop/web-1: the limit; also affects {others}"]

    harness.warn("cannot schedule {}: the limit", "web-1", "web-2", "job-0")
    assert harness.texts() == ["cannot schedule shop/job-0: the limit"]


def test_scheduling_failure_is_reported_again_on_change(harness: TimelineHarness) -> None:
    on_change = harness.timeline.on_change
    first, second = (
        unschedulable_pod("web-1", "no nodes available"),
        unschedulable_pod("web-1", "0/1: Insufficient cpu"),
    )
    on_change(None, first)
    on_change(first, first)
    on_change(first, second)

    assert harness.texts() == [
        "pod shop/web-1 is unschedulable: no nodes available",
        "pod shop/web-1 is still unschedulable: 0/1: Insufficient cpu",
    ]


def test_changed_scheduling_failure_is_reported_once_per_owner(harness: TimelineHarness) -> None:
    for name in ("web-1", "web-2"):
        harness.timeline.on_change(None, unschedulable_pod(name, "no nodes available"))
    assert len(harness.texts()) == 2

    for name in ("web-1", "web-2"):
        harness.timeline.on_change(
            unschedulable_pod(name, "no nodes available"),
            unschedulable_pod(name, "Insufficient cpu"),
        )

    assert harness.texts() == ["pod shop/web-1 is still unschedulable: Insufficient cpu"]


def test_joining_nodes_do_not_repeat_scheduling_failure(harness: TimelineHarness) -> None:
    def failing_pod(*reasons: str, nodes: int = 2) -> Pod:
        return unschedulable_pod("web-1", f"0/{nodes} nodes are available: {', '.join(reasons)}.")

    small, tainted = "Insufficient cpu", "node(s) had untolerated taint(s)"
    before = failing_pod(f"1 {small}")
    harness.timeline.on_change(None, before)
    for current in (failing_pod(f"1 {small}", f"1 {tainted}"), failing_pod(f"2 {small}")) * 3:
        harness.timeline.on_change(before, current)
        before = current
        harness.clock.mono += REPEAT_INTERVAL_S
    assert harness.texts() == [
        f"pod shop/web-1 is unschedulable: 0/2 nodes are available: 1 {small}.",
        f"pod shop/web-1 is still unschedulable: 0/2 nodes are available: 1 {small}, 1 {tainted}.",
    ]

    harness.timeline.on_change(before, failing_pod(f"2 {small}", "1 Insufficient memory"))
    assert len(harness.texts()) == 1
    missing_pvc = [failing_pod("its claim is not there", nodes=nodes) for nodes in (2, 3)]
    harness.timeline.on_change(before, missing_pvc[0])
    harness.timeline.on_change(*missing_pvc)
    assert len(harness.texts()) == 1


def test_nominated_pod_does_not_report_changed_reason(harness: TimelineHarness) -> None:
    """Its reason changes with each joining node, and its machine was already reported."""
    harness.create_node_claim("web-1")
    harness.texts()

    harness.timeline.on_change(
        unschedulable_pod("web-1", "no nodes available"), unschedulable_pod("web-1", "taints")
    )
    assert harness.texts() == []

    harness.warn("there is cannot schedule it after all")
    harness.timeline.on_change(
        unschedulable_pod("web-1", "taints"), unschedulable_pod("web-1", "Insufficient cpu")
    )
    assert harness.texts()[-1] == "pod shop/web-1 is still unschedulable: Insufficient cpu"


def test_unneeded_node_claim_is_reported(harness: TimelineHarness) -> None:
    harness.create_node_claim("web-1")
    old = machine("general-a", is_new=True)
    harness.timeline.on_change(
        old, msgspec.structs.replace(old, status=machine(node_name="i-a").status)
    )
    harness.texts()

    harness.timeline.on_change(
        unschedulable_pod("web-1", ""), pod("web-1", on="i-b", is_ready=False)
    )

    assert harness.texts() == [
        "general-a is no longer needed: its pods were scheduled elsewhere or deleted"
    ]


@pytest.mark.parametrize(
    ("status", "message", "state"),
    [
        ("False", "node is shutting down", "is shutting down"),
        ("False", "container runtime is down", "is not ready"),
        ("Unknown", "Kubelet stopped posting node status.", "is not ready: no heartbeat"),
    ],
)
def test_unready_node_is_reported_with_its_cause(harness, status, message, state) -> None:
    ready = Condition(type="Ready", status=status, reason="KubeletNotReady", message=message)

    harness.timeline.on_change(node("a"), replace_fields(node("a"), status__conditions=(ready,)))

    assert harness.texts() == [f"node a {state}"]


def test_startup_taint_is_reported_once(
    harness: TimelineHarness,
) -> None:
    message = "node i-a still has the startup taint agent-not-ready"
    not_initialized = Condition(
        type=CLAIM_INITIALIZED, status="False", reason=STARTUP_TAINTS_EXIST, message=message
    )
    registered = machine("general-a", node_name="i-a", conditions=(not_initialized,))
    deleting_meta = msgspec.structs.replace(registered.metadata, deletion_timestamp=NOW)
    deleting = msgspec.structs.replace(registered, metadata=deleting_meta)
    harness.timeline.on_change(deleting, deleting)

    for _ in range(2):
        harness.timeline.on_change(registered, registered)

    assert harness.texts() == [f"general-a is not initialized yet: {message}"]


def test_launch_is_reported_with_zone_capacity_type_and_price(harness: TimelineHarness) -> None:
    harness.create_node_claim("web-1")
    harness.timeline.on_change(machine("general-a", is_new=True), machine("general-a"))

    created, launched = harness.entries
    assert created.is_provisioning
    assert launched.is_provisioning
    assert launched.text.endswith(", on-demand, price unknown")

    harness.timeline.on_change(machine("by-hand", is_new=True), machine("by-hand"))
    assert not harness.entries[-1].is_provisioning, "it was not created for pending pods"


def test_only_most_recent_removed_nodes_are_kept(harness: TimelineHarness) -> None:
    timeline, extra = harness.timeline, 10
    for number in range(MAX_REMOVED_NODES + extra):
        name = f"i-{number}"
        used = machine(name, node_name=name, conditions=())
        empty = machine(name, node_name=name, conditions=(condition(CLAIM_EMPTY),))
        timeline.on_change(used, empty)
        timeline.on_change(node(name), node(name, deleted_at=at(0)))
        timeline.on_change(node(name, deleted_at=at(0)), None)
        timeline.on_change(empty, None)

    latest = {f"i-{number}" for number in range(extra, MAX_REMOVED_NODES + extra)}
    tables = (
        timeline.removed_at,
        timeline.deletion_requested_at,
        timeline.empty_since,
        timeline.node_pool_by_node,
    )
    assert [set(table) for table in tables] == [latest] * 4
    assert timeline.counts["nodes removed"] == MAX_REMOVED_NODES + extra


def test_reused_node_name_counts_as_most_recent(harness: TimelineHarness) -> None:
    for name in ("a", *(f"i-{number}" for number in range(MAX_REMOVED_NODES - 1)), "a", "b"):
        harness.timeline.on_change(node(name), None)

    assert list(harness.timeline.removed_at)[-2:] == ["a", "b"]


def test_drift_is_reported_once_with_reason(harness: TimelineHarness) -> None:
    def drifted(message: str) -> NodeClaim:
        drift_condition = condition(CLAIM_DRIFTED, reason="AMIDrift")
        return machine(conditions=(replace_fields(drift_condition, message=message),))

    harness.timeline.on_change(machine(), drifted("image a -> b"))
    harness.timeline.on_change(drifted("image a -> b"), drifted("image a -> c"))

    assert harness.texts() == ["node a has drifted, AMIDrift: image a -> b"]


@pytest.mark.parametrize(
    ("moved", "suffix"), [(0, ""), (1, ", moved 1 pod"), (3, ", moved 3 pods")]
)
def test_finished_command_reports_moved_pods(
    harness: TimelineHarness, moved: int, suffix: str
) -> None:
    before, after = (
        disruption("drift-1", method="drift", phase=phase)
        for phase in (DisruptionPhase.WORKLOAD_RECOVERY, DisruptionPhase.SUCCEEDED)
    )
    after = replace_fields(after, spec=replace_fields(after.spec, moved_pods=moved))

    harness.timeline.on_change(before, after)

    assert harness.texts() == ["disruption drift-1 (a) is Succeeded", f"drift: deleted a{suffix}"]


def test_out_of_service_taint_is_reported_with_proof() -> None:
    recorder, untainted, self_tainted = (
        TimelineHarness(),
        lost_node.lost_node(),
        lost_node.get_node(tainted_env()),
    )
    for old, new in (
        (untainted, self_tainted),
        (self_tainted, self_tainted),
        (self_tainted, untainted),
        (untainted, replace_fields(untainted, spec=self_tainted.spec)),
    ):
        recorder.timeline.on_change(old, new)

    assert recorder.texts() == [
        "tainted a out-of-service: the cloud reports sim:///a as stopped",
        "node a is no longer tainted out-of-service",
        "node a is tainted out-of-service",
    ]
