"""A command keeps one ready replica of a workload until another one is ready."""

from itertools import permutations
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support import builders
from tests.support.builders import at, moment, node, node_claim, owner, pod
from tests.support.policy import priced_cluster
from unmoor.analysis.diagnosis.eviction import build_drain_section
from unmoor.drain import decision
from unmoor.drain.evictions import eviction
from unmoor.drain.facts import last_replica
from unmoor.drain.table import MoveAction
from unmoor.lifecycle.interruption import controller as interruption
from unmoor.lifecycle.termination import controller, drain, drain_phase
from unmoor.lifecycle.termination.drain_options import DrainOptions
from unmoor.lifecycle.termination.drain_phase import Drained, Evicting
from unmoor.model import names
from unmoor.model.cloudprovider.interruption import Interruption, InterruptionKind
from unmoor.model.config.settings import LAST_REPLICA_WAIT, Settings
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.taint import KARPENTER_DISRUPTED, Toleration
from unmoor.model.core.workload import ReplicaSet, StatefulSet
from unmoor.model.disruption import DisruptionPhase, MovedOwner
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.holds import held_drains
from unmoor.policy.rescheduling.eviction_order import build_eviction_waves
from unmoor.steps.effects import Acknowledge, Evict, Observe, Patch, Publish

EXCLUDED = {names.EXCLUDE_FROM_LOAD_BALANCERS: names.EXCLUDE_FROM_LOAD_BALANCERS_VALUE}
PAIR = (pod("web-1", on="a"), pod("web-2", on="b"))


def command(name="one", nodes="ab", method="drift", deleted_at=builders.NOW, **status):
    """Return a command that is draining, and its nodes."""
    status = {"phase": DisruptionPhase.DELETING, "phase_since": at(0)} | status
    fields = {"is_cordoned": True, "disruption": name, "deleted_at": deleted_at, "labels": EXCLUDED}
    fields["taints"] = (KARPENTER_DISRUPTED,)
    return (
        builders.disruption(name, nodes=tuple(nodes), method=method, **status),
        *(node(node_name, **fields) for node_name in nodes),
    )


def workload(name, replicas, kind=ReplicaSet, owners=()):
    uid = f"uid-{kind.__name__}-{name}"
    metadata = ObjectMeta(name=name, namespace="shop", uid=uid, owner_references=owners)
    return kind(metadata=metadata, spec=replace(kind().spec, replicas=replicas))


def make_view(*objects, observations=None, **settings: Any) -> View:
    return builders.make_view(
        node("stays"), *objects, settings=Settings(**settings), observations=observations
    )


def evictions(step) -> list[str]:
    return [effect.ref.name for effect in step.effects if isinstance(effect, Evict)]


def evicted(*objects, reconcile=controller.reconcile, observations=(), **settings: Any):
    """Reconcile both nodes without memory. The evictions of the first are then still in flight."""
    observed, sent = dict(observations), []
    for name in "ab":
        view = make_view(*objects, observations=observed, **settings)
        step = reconcile(view, name, None, moment(1))
        sent += evictions(step)
        for effect in (effect for effect in step.effects if isinstance(effect, Evict)):
            observed[QueryKind.EVICTION_IN_FLIGHT, effect.ref.uid] = Observation(moment(1), True)
    return sorted(sent)


@pytest.mark.parametrize("method", ["drift", "consolidation"])
@pytest.mark.parametrize("second_on", "ab")
def test_parallel_drains_evict_only_one_of_two_replicas(method, second_on):
    assert evicted(*command(method=method), PAIR[0], pod("web-2", on=second_on)) == ["web-1"]


@pytest.mark.parametrize(("first", "second"), list(permutations("ab")))
def test_two_commands_evict_only_one_of_two_replicas(first, second):
    commands = (*command("x", first), *command("w", second, created_at=at(1)))
    assert evicted(*commands, *PAIR) == ["web-1"]


@pytest.mark.parametrize(
    ("other", "is_evicted"),
    [
        ((pod("web-3", on="stays"),), True),
        ((pod("web-3", on="stays", is_ready=False),), False),
        ((pod("web-3", on="stays", gone_by=at(30)),), False),
        ((pod("web-3", on="gone"),), False),
        ((pod("web-3", on="c"), node("c", deleted_at=at(0))), False),
        ((pod("api-1", on="stays", owners=(owner("ReplicaSet", "api"),)),), False),
        ((), False),
    ],
)
def test_only_a_ready_replica_that_stays_ends_the_wait(other, is_evicted):
    assert bool(evicted(*command(), workload("web", 2), PAIR[1], *other)) is is_evicted


@pytest.mark.parametrize(("method", "is_evicted"), [("drift", True), ("consolidation", False)])
def test_consolidation_keeps_a_last_replica_that_returns_to_the_node(method, is_evicted):
    view = make_view(*command(method=method), workload("web", 2), PAIR[1])
    ctx = held_drains.build_context(view, view.disruption("one"), view.node("b"), moment(1))
    ctx.returning = {PAIR[1].uid}

    assert (decision.decide(ctx, PAIR[1]).action is MoveAction.EVICT) is is_evicted


def test_an_accepted_eviction_counts_before_the_watch_shows_it():
    accepted = {(QueryKind.EVICTION, PAIR[1].uid): Observation(moment(), True)}
    assert "web-1" not in evicted(*command(), *PAIR, observations=accepted)


def test_the_replica_sets_of_a_deployment_are_one_workload():
    deployment = (owner("Deployment", "web"),)
    sets = (workload("web", 1, owners=deployment), workload("new", 1, owners=deployment))
    new = {"owners": (owner("ReplicaSet", "new"),)}
    assert evicted(*command(), *sets, PAIR[0], pod("new-1", on="b", **new)) == ["web-1"]
    assert evicted(*command(), *sets, *PAIR, pod("new-1", on="stays", **new)) == ["web-1", "web-2"]


@pytest.mark.parametrize(
    ("api_version", "kind"), [("argoproj.io/v1alpha1", "Rollout"), ("example.com/v1", "Deployment")]
)
@pytest.mark.parametrize(
    ("active", "previews_on", "kept"),
    [
        (PAIR, ["stays"], ["web-2"]),
        (PAIR, ["a", "b"], ["new-1", "web-2"]),
        (PAIR[:1], ["b"], ["new-0"]),
        (PAIR[:1], ["stays"], []),
    ],
    ids=["preview-stays", "both-drain", "single-replicas", "single-replica-and-one-that-stays"],
)
def test_the_replica_sets_of_another_parent_keep_a_pod_each(
    api_version, kind, active, previews_on, kept
):
    parent = (replace(owner(kind, "web"), api_version=api_version),)
    new = {"owners": (owner("ReplicaSet", "new"),)}
    previews = [pod(f"new-{index}", on=name, **new) for index, name in enumerate(previews_on)]
    sets = (
        workload("web", len(active), owners=parent),
        workload("new", len(previews), owners=parent),
    )
    objects = (*command(), *sets, *active, *previews)
    drained = [p for p in (*active, *previews) if p.node_name != "stays"]

    predicted = last_replica.predict_kept_pods(make_view(*objects), "ab", drained, moment())

    assert sorted({p.name for p in drained} - set(evicted(*objects))) == kept
    assert sorted(p.name for p in drained if p.uid in predicted) == kept


@pytest.mark.parametrize(
    ("api_version", "kind", "count"),
    [
        ("apps/v1", "StatefulSet", 1),
        ("apps.kruise.io/v1alpha1", "CloneSet", 1),
        ("example.com/v1", "Job", 1),
        ("batch/v1", "Job", 2),
    ],
)
def test_owners_are_matched_by_group_and_kind(api_version, kind, count):
    owners = (replace(owner(kind, "db"), api_version=api_version),)
    pods = (pod(f"db-{name}", on=name, owners=owners) for name in "ab")
    assert len(evicted(*command(), *pods)) == count


@pytest.mark.parametrize("known", ["spec", "command"])
def test_the_wait_continues_while_the_evicted_pod_is_not_recreated(known):
    ref = owner("StatefulSet", "db")
    last = pod("db-1", on="b", owners=(ref,))
    if known == "spec":
        assert evicted(*command(), workload("db", 2, StatefulSet), last) == []
    else:
        moved = (MovedOwner(kind=ref.kind, namespace="shop", name="db", uid=ref.uid, ready=2),)
        assert evicted(*command(moved=moved), last) == []


def test_single_replicas_bare_pods_and_unready_pods_do_not_wait():
    assert evicted(*command(), workload("web", 1), PAIR[0]) == ["web-1"]
    assert len(evicted(*command(), *(pod(name, on=name, owners=()) for name in "ab"))) == 2
    assert evicted(*command(), PAIR[0], pod("web-2", on="b", is_ready=False)) == ["web-2"]


def test_an_eviction_below_the_floor_is_counted_once():
    view = make_view(*command(), workload("web", 2), PAIR[1], drain_deadline_s=35.0)
    first = controller.reconcile(view, "b", None, moment(1))
    second = controller.reconcile(view, "b", first.memory, moment(2))
    metrics = [metric.name for metric in (*first.metrics, *second.metrics)]
    assert (evictions(first), metrics.count("evictions_below_floor_total")) == (["web-2"], 1)


def test_exemptions():
    both = ["web-1", "web-2"]
    assert evicted(*command(), *PAIR, last_replica_wait_s=None) == both
    assert evicted(*command(), *PAIR, drain_deadline_s=35.0) == both
    assert evicted(*command(), *PAIR, drain_deadline_s=600.0) == ["web-1"]
    assert evicted(*command()[1:], *PAIR) == both
    assert evicted(*command(phase=DisruptionPhase.LAUNCHING), *PAIR) == both
    reclaimed = node_claim("m-b", node_name="b", annotations={names.RECLAIM_AT: at(20).isoformat()})
    assert evicted(*command(), *PAIR, reclaimed) == ["web-2"]


def interrupt(kind, *objects):
    """Return the effects of a notice for node b, other than events."""
    notice = Interruption(id="1", kind=kind, instance_ids=("b",))
    delivery = Observation(result=notice, at=moment(1))
    view = make_view(*objects, observations={(QueryKind.INTERRUPTION, "1"): delivery})
    effects = interruption.reconcile(view, "1", None, moment(1)).effects
    return [effect for effect in effects if not isinstance(effect, Publish)]


@pytest.mark.parametrize("deleted_at", [None, builders.NOW])
@pytest.mark.parametrize("kind", [InterruptionKind.SCHEDULED_CHANGE, InterruptionKind.TERMINATING])
def test_an_interruption_ends_a_wait_that_has_begun(kind, deleted_at):
    draining = (*command(), workload("web", 2), PAIR[1])
    claim = node_claim("m-b", node_name="b", deleted_at=deleted_at)
    assert evicted(*draining, claim) == []

    [patch] = interrupt(kind, *draining, claim)

    assert isinstance(patch, Patch)
    marked = node_claim("m-b", node_name="b", deleted_at=deleted_at, **patch.body["metadata"])
    assert evicted(*draining, marked) == ["web-2"]
    assert not any(isinstance(e, Patch) for e in interrupt(kind, *draining, marked))


@pytest.mark.parametrize(
    ("kind", "pods", "effect"),
    [
        (InterruptionKind.STOPPING, PAIR, Observe),
        (InterruptionKind.REBALANCE, PAIR, Acknowledge),
        (InterruptionKind.TERMINATING, (), Acknowledge),
    ],
    ids=["unconfirmed stop", "advice", "our own termination"],
)
def test_notices_that_do_not_end_the_wait(kind, pods, effect):
    claim = node_claim("m-b", node_name="b", deleted_at=builders.NOW)
    assert [type(e) for e in interrupt(kind, *command(), *pods, claim)] == [effect]


def test_the_rule_applies_to_nodes_that_are_not_deleted():
    objects = (*command(deleted_at=None), *PAIR)
    assert evicted(*objects, reconcile=drain.manual_drain_step()) == ["web-1"]


def test_smaller_pods_do_not_wait_for_a_kept_replica():
    containers = priced_cluster.pod("web-1", "a", cpu="4").spec.containers
    large = builders.replace_fields(PAIR[0], spec__containers=containers)
    small = pod("api-1", on="b", owners=(owner("ReplicaSet", "api"),))
    assert evicted(*command(method="consolidation"), workload("web", 2), large, small) == ["api-1"]


def test_the_wait_is_reported_and_its_timeout_warns_but_keeps_the_last_replica():
    other = pod("web-1", on="stays", is_ready=False, created_at=at(0))
    view, memory, history = make_view(*command(), workload("web", 2), other, PAIR[1]), None, []
    for after_s in (1, 299, 1000, 10_000):
        step = controller.reconcile(view, "b", memory, moment(after_s))
        memory = step.memory
        events = {
            (effect.reason, effect.is_warning)
            for effect in step.effects
            if isinstance(effect, Publish) and "Replica" in effect.reason
        }
        history.append((evictions(step), events, [metric.name for metric in step.metrics]))
    assert history == [
        ([], {("AwaitingReadyReplica", False)}, ["last_replica_waits_total"]),
        ([], {("AwaitingReadyReplica", False)}, []),
        ([], {("AwaitingReadyReplica", True)}, []),
        ([], {("AwaitingReadyReplica", True)}, []),
    ]


def test_explain_names_the_pod_its_workload_and_the_setting():
    view = make_view(*command(), workload("web", 2), PAIR[1])
    text = str(build_drain_section(DisruptionContext(view, moment(1)), view.node("b")))
    assert "pod shop/web-2 keeps running until another replica of ReplicaSet shop/web" in text
    assert LAST_REPLICA_WAIT in text


def test_the_prediction_evicts_the_same_replica_last():
    view = make_view(*command(), *PAIR)
    waves = build_eviction_waves(
        DisruptionContext(view, moment()), ["a", "b"], [p.key for p in PAIR], largest_first=False
    )
    assert waves == [[PAIR[0]], [PAIR[1]]]


@pytest.mark.parametrize(("after_s", "phase"), [(20, Evicting), (200, Drained)])
def test_a_command_waits_until_the_kubelet_has_removed_an_exited_pod(after_s, phase):
    exited = builders.replace_fields(pod(gone_by=at(30)), status__phase="Succeeded")
    view, memory = make_view(*command(), exited), eviction.Memory(cordoned_at=moment().mono)

    found = drain_phase.determine_phase(
        view, view.node("a"), DrainOptions(), memory, moment(after_s)
    )

    assert isinstance(found, phase)


@pytest.mark.parametrize(("created_s", "is_delayed"), [(-60, True), (1, False)])
def test_limited_pods_that_tolerate_the_cordon_delay_the_deletion_once(created_s, is_delayed):
    fields = {"tolerations": (Toleration(operator="Exists"),), "created_at": at(created_s)}
    pods = (pod(f"web-{name}", on=name, **fields) for name in ("a", "b", "stays"))
    replica_set = workload("web", 3, owners=(owner("Deployment", "web"),))
    view = make_view(*command(deleted_at=None), replica_set, *pods)

    assert (
        held_drains.delays_deletion(view, view.disruption("one"), view.node("a"), moment(2))
        is is_delayed
    )
