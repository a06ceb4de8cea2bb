"""Any subset of a step's effects may fail without changing the final state.

For termination, emptiness, replacement, launch and provisioning, each step in turn loses each
subset of its effects: either the requests or only the responses, with and without a restart.
"""

from collections.abc import Callable
from itertools import chain, combinations
from typing import Any, NamedTuple

import msgspec
import pytest

from tests.support import builders
from tests.support.builders import (
    daemon_pod,
    instance,
    node,
    node_claim,
    node_pool,
    pdb,
    pod,
)
from tests.support.lifecycle import pending_pods
from tests.support.lifecycle.disruption_controller import empty_nodes_env
from tests.support.lifecycle.environment import FakeEnvironment, FakeReconciler
from tests.support.lifecycle.reconcilers import (
    CONDITIONS,
    DISRUPTION,
    MACHINE,
    PROVISIONING,
    TERMINATION,
)
from tests.support.policy import priced_cluster
from unmoor.lifecycle.disruption.due import LastRun
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.config.timing import Timing
from unmoor.model.karpenter.hash import node_pool_hash
from unmoor.model.kinds import NODE_CLAIMS, NODES
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Problem
from unmoor.model.state.snapshot import View
from unmoor.policy.drift.static import build_hash_annotations
from unmoor.policy.methods.last_search import LastSearch
from unmoor.steps.effects import AnyEffect, Evict, Launch, Publish
from unmoor.steps.step import Step

RECONCILERS = (DISRUPTION, TERMINATION, MACHINE, CONDITIONS)
PROVISIONING_RECONCILERS = (PROVISIONING, MACHINE)
OLD_S = 600
CACHE_FIELDS = ("state_builder", "solver", "simulator")
"""Memory fields that are caches, and so differ between equal steps."""


class Loss(NamedTuple):
    """The effects of one step that fail. ``is_applied``: only their response is lost."""

    step: int = -1
    effects: frozenset[int] = frozenset()
    is_applied: bool = False
    restarts: bool = False


def _without_caches(value: Any) -> Any:
    """Blank the caches of a step's memory, and of the memories nested in it."""
    if isinstance(value, Step):
        return msgspec.structs.replace(value, memory=_without_caches(value.memory))
    if isinstance(value, msgspec.Struct):
        fields = msgspec.structs.asdict(value) | dict.fromkeys(CACHE_FIELDS)
        return type(value), _without_caches(fields)
    if isinstance(value, LastSearch):
        return value._replace(view=None)  # Views are compared by identity.
    if isinstance(value, LastRun):
        return value._replace(step=_without_caches(value.step))
    if isinstance(value, dict):
        return {key: _without_caches(item) for key, item in value.items()}
    return value


class FaultInjector:
    """Wraps reconcilers to count the steps with effects, and to fail chosen effects of one."""

    def __init__(self, env: FakeEnvironment, loss: Loss) -> None:
        self.sizes: list[int] = []
        self.loss = loss
        self._failing: tuple[AnyEffect, ...] = ()
        if loss.is_applied:
            env.loses_response = self._should_fail
        else:
            env.fails = self._should_fail

    def _should_fail(self, effect: AnyEffect) -> bool:
        return any(effect is failing for failing in self._failing)

    def wrap(self, reconciler: FakeReconciler) -> FakeReconciler:
        def step(view: View, key: Any, memory: Any, moment: Moment) -> Step[Any]:
            result = reconciler.step(view, key, memory, moment)
            repeated = reconciler.step(view, key, memory, moment)
            assert _without_caches(result) == _without_caches(
                repeated
            )  # A step is a pure function.
            writes = [effect for effect in result.effects if not isinstance(effect, Publish)]
            if writes:
                chosen = len(self.sizes) == self.loss.step
                self._failing = tuple(writes[n] for n in self.loss.effects) if chosen else ()
                self.sizes.append(len(writes))
            return result

        return FakeReconciler(reconciler.name, step, reconciler.keys)


def terminating() -> FakeEnvironment:
    """A deleted node with a plain, a PDB-protected, a critical and a DaemonSet pod."""
    return FakeEnvironment(
        node(deleted_at=builders.NOW),
        node_claim(),
        node_pool(),
        pod("web-1", grace_s=2),
        pod("held-1", grace_s=2, labels={"app": "held"}),
        pod("dns-1", grace_s=2, priority_class="system-cluster-critical"),
        daemon_pod(),
        pdb("held", selector={"app": "held"}, allowed=1),
        instances=[instance()],
    )


def emptying() -> FakeEnvironment:
    """Two empty nodes, of which one gets a pod during the command."""
    env = empty_nodes_env("ab")
    env.settle(DISRUPTION)
    env.put(pod(on="a", grace_s=1))
    return env


def launching() -> FakeEnvironment:
    """A new machine, and a node that joins for it."""
    env = FakeEnvironment(node_claim(is_new=True), node_pool())
    env.put(node("a", is_joined=False, provider_id="sim:///i-0"))
    return env


class AutoRegisteringEnvironment(FakeEnvironment):
    """Registers a node for each instance, and puts a replacement there for an evicted pod."""

    def _launch(self, effect: Launch) -> Problem | None:
        problem = super()._launch(effect)
        for launched in self.cloud.values():
            if launched.token == effect.request.token and self.view.node("new") is None:
                now = self.moment.wall
                self.put(
                    node("new", is_joined=False, provider_id=launched.provider_id, created_at=now)
                )
        return problem

    def _evict(self, effect: Evict) -> Problem | None:
        problem = super()._evict(effect)
        if problem is None:
            self.put(priced_cluster.pod("web-2", "new"))
        return problem


def replacing() -> FakeEnvironment:
    """A node is replaced by a cheaper one."""
    env = AutoRegisteringEnvironment(
        priced_cluster.consolidating_pool(),
        *priced_cluster.node("a"),
        priced_cluster.pod("web-1", "a"),
        instances=[instance("a")],
        settings=Settings(
            timing=Timing(consolidation_validation_delay_s=1, cordon_propagation_delay_s=1)
        ),
    )
    env.types = priced_cluster.TYPES
    return env


def expiring() -> FakeEnvironment:
    """An expired node is replaced by one of the same price."""
    return _renewing(ttlSecondsUntilExpired=OLD_S)


def drifting() -> FakeEnvironment:
    """A node that lacks a new label is replaced by one of the same price."""
    return _renewing(labels={"edition": "2"})


def _renewing(**spec: Any) -> FakeEnvironment:
    before: Any = priced_cluster.consolidating_pool(consolidation=None)
    owner: Any = priced_cluster.consolidating_pool(consolidation=None, **spec)
    hashes = build_hash_annotations(View(), before)
    old_node, old_node_claim = priced_cluster.node("a")
    created_at = builders.at(-OLD_S)
    annotations = {**old_node_claim.metadata.annotations, names.LAUNCH_ATTEMPT: "1", **hashes}
    hashed = {names.NODE_POOL_HASH: node_pool_hash(owner)}
    env = AutoRegisteringEnvironment(
        builders.replace_fields(owner, metadata__annotations=hashed),
        old_node,
        builders.replace_fields(
            old_node_claim,
            metadata__annotations=annotations,
            metadata__creation_timestamp=created_at,
        ),
        priced_cluster.pod("web-1", "a"),
        instances=[instance("a")],
        settings=Settings(
            timing=Timing(consolidation_validation_delay_s=1, cordon_propagation_delay_s=1)
        ),
    )
    env.types = priced_cluster.TYPES
    return env


def scaling_up() -> FakeEnvironment:
    """Two pending pods with anti-affinity, and a third without."""
    anti_affinity = {"affinity": pending_pods.ANTI_AFFINITY}
    env = pending_pods.pending_env(
        *(pending_pods.pending_pod(name, spec=anti_affinity) for name in ("web-1", "web-2"))
    )
    env.put(pending_pods.pending_pod("web-3", cpu="500m", labels={"app": "other"}))
    return env


def final_state(env: FakeEnvironment) -> dict[str, Any]:
    """The final state, without resource versions and timestamps."""
    return {
        "nodes": [
            (obj.name, obj.is_cordoned, obj.disruption, sorted(obj.metadata.labels))
            for obj in env.view.sorted(NODES)
        ],
        "machines": [
            (
                name,
                obj.provider_id,
                sorted((c.type, c.status) for c in obj.status.conditions),
                obj.metadata.finalizers,
            )
            for name, obj in sorted(
                (obj.name, obj) for obj in env.view._objects["NodeClaim"].values()
            )
        ],
        "commands": sorted(
            (tuple(n.name for n in obj.spec.nodes), str(obj.phase), tuple(obj.status.excluded))
            for obj in env.view._objects["Disruption"].values()
        ),
        "pods": env.names("Pod"),
        "instances": sorted((obj.provider_id, str(obj.state)) for obj in env.cloud.values()),
        "counted": sorted(
            (sample.name, tuple(sorted(sample.labels.items()))) for sample in env.metrics
        ),
    }


def run(
    make: Callable[[], FakeEnvironment],
    loss: Loss = Loss(),
    base: tuple[FakeReconciler, ...] = RECONCILERS,
    for_s: int = 60,
) -> tuple[dict[str, Any], list[int]]:
    env = make()
    injector = FaultInjector(env, loss)
    reconcilers = tuple(injector.wrap(reconciler) for reconciler in base)
    restarts = loss.restarts
    for _ in range(for_s):
        env.settle(*reconcilers)
        if restarts and len(injector.sizes) > loss.step:
            env.restart()
            restarts = False
        env.wait(1)
    for claim in [c for c in env.view.all(NODE_CLAIMS).values() if c.is_gone]:
        del env.cloud[claim.provider_id]  # Its instance has finished terminating.
        env.run(*reconcilers, for_s=2 * env.view.settings.timing.instance_check_interval_s)
    return final_state(env), injector.sizes


def subsets(size: int) -> list[frozenset[int]]:
    numbers = range(size)
    combos = chain.from_iterable(combinations(numbers, count) for count in range(1, size + 1))
    return [frozenset(combo) for combo in combos]


@pytest.mark.parametrize("restarts", [False, True], ids=["lives-on", "restarts"])
@pytest.mark.parametrize("is_done", [False, True], ids=["request", "answer"])
@pytest.mark.parametrize(
    "make",
    [terminating, emptying, launching, replacing, expiring, drifting],
    ids=lambda make: make.__name__,
)
@pytest.mark.slow
def test_any_subset_of_any_step_may_fail(
    make: Callable[[], FakeEnvironment], *, is_done: bool, restarts: bool
) -> None:
    expected, sizes = run(make)

    assert sizes
    for step, size in enumerate(sizes):
        for lost in subsets(size):
            end, _ = run(make, Loss(step, lost, is_done, restarts))
            if is_done:  # Metrics are not recorded for a lost response.
                del end["counted"]
            assert end == {key: expected[key] for key in end}, (
                f"step {step} lost {sorted(lost)} of {size}"
            )


@pytest.mark.parametrize("restarts", [False, True], ids=["lives-on", "restarts"])
@pytest.mark.parametrize("is_done", [False, True], ids=["request", "answer"])
def test_no_failure_launches_duplicate_node_claims(*, is_done: bool, restarts: bool) -> None:
    """The third pod's placement may vary, but not the number of machines."""
    _, sizes = run(scaling_up, base=PROVISIONING_RECONCILERS, for_s=20)

    assert sizes
    for step, size in enumerate(sizes):
        for lost in subsets(size):
            end, _ = run(
                scaling_up, Loss(step, lost, is_done, restarts), PROVISIONING_RECONCILERS, for_s=20
            )
            counts = (len(end["machines"]), len(end["instances"]))
            assert counts == (2, 2), f"step {step} lost {sorted(lost)} of {size}"


def test_final_states_without_failures() -> None:
    terminated, _ = run(terminating)
    assert (terminated["nodes"], terminated["machines"], terminated["pods"]) == (
        [],
        [],
        ["agent-1"],
    )

    emptied, _ = run(emptying)
    assert [entry[:3] for entry in emptied["nodes"]] == [("a", False, "")]
    assert emptied["commands"] == [(("a", "b"), "Succeeded", ("a",))]

    for make in (replacing, expiring, drifting):
        replaced, _ = run(make)
        assert [entry[:3] for entry in replaced["nodes"]] == [("new", False, "")]
        assert (len(replaced["machines"]), replaced["pods"]) == (1, ["web-2"])
        assert replaced["commands"] == [(("a",), "Succeeded", ())]

    scaled, _ = run(scaling_up, base=PROVISIONING_RECONCILERS)
    assert (len(scaled["machines"]), len(scaled["instances"])) == (2, 2)

    launched, _ = run(launching)
    assert len(launched["instances"]) == 1
    assert ("Initialized", "True") in launched["machines"][0][2]
