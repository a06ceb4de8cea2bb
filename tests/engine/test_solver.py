"""The solver reuses its result only while the inputs are unchanged."""

from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from tests.support import builders
from tests.support.engine.states import (
    TYPES,
    ZONES,
    as_object,
    make_state,
    make_state_node,
    pod,
    required,
    template,
    term,
)
from unmoor.engine.cluster_state import ClusterState, InFlightNodeClaim, StateNode
from unmoor.engine.results import SchedulingResult
from unmoor.engine.scheduling.nodes import PodUsageCache
from unmoor.engine.solver import Solver, solve
from unmoor.model import names
from unmoor.model.cluster import Namespace
from unmoor.model.core.pod import Pod
from unmoor.model.core.storage import (
    PersistentVolume,
    PersistentVolumeClaim,
    StorageClass,
    VolumeAttachment,
)
from unmoor.model.kinds import KIND_BY_TYPE, KINDS
from unmoor.runtime.cache.store import Store

FAR = required(term(labels={"team": "blue"}, namespaceSelector={"matchLabels": {"team": "blue"}}))
ANTI_AFFINE = pod("apart", affinity={"podAntiAffinity": FAR})
WITH_CLAIM = pod("db", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}])
ALONE = make_state_node("alone", ZONES[1], cpu="1", room="1")
FULL = make_state_node(
    "full", ZONES[0], pod("there", labels={"team": "blue"}, namespace="shop", node="full")
)
BASE = template()
IN_FLIGHT = InFlightNodeClaim(
    name="new", node_pool="default", requirements=BASE.requirements, types=TYPES
)


class SolverFixture:
    """A store and a solver that is called repeatedly."""

    def __init__(self) -> None:
        self.store = Store(identity=builders.IDENTITY)
        self.solver = Solver()
        self.state = make_state(ALONE, FULL, BASE)
        self.pods: tuple[Pod, ...] = (ANTI_AFFINE, WITH_CLAIM)
        self.version = 0
        self.put(namespace("red"), storage_class(), volume(ZONES[0]), claim("data"))

    def put(self, *objects: Any) -> None:
        for obj in objects:
            self.version += 1
            newer = builders.replace_fields(obj, metadata__resource_version=str(self.version))
            self.store.put(KINDS[KIND_BY_TYPE[type(obj)]], newer)

    def update_state(self, **parts: Any) -> None:
        self.state = msgspec.structs.replace(self.state, **parts)

    def solve_checked(self) -> SchedulingResult:
        """Solve, checking the result against a fresh solver."""
        state: ClusterState = msgspec.structs.replace(self.state, view=self.store.freeze())
        plan = self.solver.solve(state, self.pods)
        fresh = solve(state, self.pods)
        assert list(plan.placements.items()) == list(fresh.placements.items())
        assert (plan.node_claims, plan.relaxed) == (fresh.node_claims, fresh.relaxed)
        assert dict(plan.unschedulable) == dict(fresh.unschedulable)
        return plan


def namespace(team: str) -> Any:
    meta = {"name": "shop", "uid": "shop", "labels": {"team": team}}
    return as_object(Namespace, {"metadata": meta})


def storage_class(binding: str = "WaitForFirstConsumer") -> Any:
    body = {"metadata": {"name": "disk", "uid": "disk"}, "provisioner": "ebs.csi.aws.com"}
    return as_object(StorageClass, {**body, "volumeBindingMode": binding})


def volume(zone: str) -> Any:
    selector_term = {"matchExpressions": [{"key": names.ZONE, "operator": "In", "values": [zone]}]}
    spec = {"nodeAffinity": {"required": {"nodeSelectorTerms": [selector_term]}}}
    return as_object(PersistentVolume, {"metadata": {"name": "pv", "uid": "pv"}, "spec": spec})


def attachment() -> Any:
    spec = {"attacher": "ebs.csi.aws.com", "nodeName": "full"}
    meta = {"name": "held", "uid": "held"}
    source = {"persistentVolumeName": "pv"}
    return as_object(VolumeAttachment, {"metadata": meta, "spec": {**spec, "source": source}})


def claim(name: str, volume_name: str = "pv") -> Any:
    bound = {names.BIND_COMPLETED: "yes"} if volume_name else {}
    meta = {"name": name, "namespace": "default", "uid": name, "annotations": bound}
    spec = {"storageClassName": "disk", "volumeName": volume_name}
    return as_object(PersistentVolumeClaim, {"metadata": meta, "spec": spec})


def fill_node(state_node: StateNode) -> StateNode:
    return msgspec.structs.replace(state_node, daemon_reserved=state_node.allocatable)


CHANGES: dict[str, Callable[[SolverFixture], None]] = {
    "pod added": lambda fixture: setattr(fixture, "pods", (*fixture.pods, pod("more"))),
    "pod deleted": lambda fixture: setattr(fixture, "pods", fixture.pods[:1]),
    "pod changed": lambda fixture: setattr(fixture, "pods", (ANTI_AFFINE, pod("db", cpu="64"))),
    "node full": lambda fixture: fixture.update_state(nodes=(fill_node(ALONE), FULL)),
    "node deleted": lambda fixture: fixture.update_state(nodes=(FULL,)),
    "machine in flight": lambda fixture: fixture.update_state(in_flight=(IN_FLIGHT,)),
    "provisioner deleted": lambda fixture: fixture.update_state(templates=()),
    "namespace relabelled": lambda fixture: fixture.put(namespace("blue")),
    "a claim is not bound": lambda fixture: fixture.put(claim("data", "")),
    "a volume is elsewhere": lambda fixture: fixture.put(volume(ZONES[1])),
    "a volume is attached": lambda fixture: fixture.put(attachment()),
    "Immediate binding": lambda fixture: fixture.put(storage_class("Immediate")),
}


def test_unchanged_input_reuses_result() -> None:
    fixture = SolverFixture()
    plan = fixture.solve_checked()
    fixture.put(builders.node("a"), pod("elsewhere", node="a"))

    assert fixture.solve_checked() is plan
    assert plan.placements[WITH_CLAIM.key] == "full"


@pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)
def test_changed_input_is_solved_again(change: Callable[[SolverFixture], None]) -> None:
    fixture = SolverFixture()
    plan = fixture.solve_checked()
    change(fixture)
    after = fixture.solve_checked()

    assert after is not plan
    assert fixture.solve_checked() is after


def test_release_view_drops_cached_result() -> None:
    fixture = SolverFixture()
    plan = fixture.solve_checked()
    fixture.solver.release_view()

    assert fixture.solve_checked() is not plan


def test_exception_drops_cached_result() -> None:
    fixture = SolverFixture()
    plan = fixture.solve_checked()
    broken: Any = object()
    with pytest.raises(AttributeError):
        fixture.solver.solve(broken, fixture.pods)

    assert fixture.solve_checked() is not plan


def test_cached_anti_affinity_follows_namespace_changes() -> None:
    solver, guarded = Solver(PodUsageCache()), make_state_node("guarded", ZONES[0], ANTI_AFFINE)
    incoming = pod("coming", labels={"team": "blue"}, namespace="shop")

    states = (make_state(guarded, objects=[namespace(team)]) for team in ("red", "blue", "red"))

    assert [len(solver.solve(state, [incoming]).unschedulable) for state in states] == [0, 1, 0]
