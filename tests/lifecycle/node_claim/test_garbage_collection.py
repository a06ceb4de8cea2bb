"""Garbage collection of Machines, instances and Leases, and consistency checks."""

from datetime import timedelta
from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import (
    condition,
    instance,
    node,
    node_claim,
    node_pool,
    pdb,
    pod,
)
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import (
    ALL,
    CONSISTENCY,
    GARBAGE_COLLECTION,
    LEASE,
    MACHINE,
    TERMINATION,
)
from unmoor.analysis.check.runner import run_checks
from unmoor.lifecycle import gone_nodes
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceState
from unmoor.model.cluster import Lease
from unmoor.model.config.settings import AWSSettings, Settings
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.karpenter.node_claim import CLAIM_INITIALIZED, CLAIM_LAUNCHED
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import DecodeFailure, OperatorIdentity
from unmoor.steps.effects import Delete, Evict, MarkUnavailable, Observe, Patch, Terminate

LAUNCHED = (condition(CLAIM_LAUNCHED),)
UNKNOWN = {names.NODE_POOL: "unknown"}


def ago(seconds: float) -> Any:
    return builders.NOW - timedelta(seconds=seconds)


@pytest.mark.parametrize(("age_s", "states"), [(20, [InstanceState.TERMINATED]), (300, [])])
def test_node_claim_without_instance_is_deleted(age_s, states) -> None:
    """Covers T149."""
    env = FakeEnvironment(
        node_claim(conditions=(condition(CLAIM_LAUNCHED, since=ago(age_s)),)),
        instances=[instance(state=state) for state in states],
    )
    env.run(GARBAGE_COLLECTION, MACHINE, for_s=5)

    assert env.names("NodeClaim") == []
    assert [f.labels["reason"] for f in env.metrics if f.name == "machines_terminated"] == [
        "garbage_collected"
    ]


def test_a_thousand_launches_that_fail_together_count_as_one_failure() -> None:
    labels = {names.INSTANCE_TYPE: "m.large", names.ZONE: "z1", names.CAPACITY_TYPE: "spot"}
    claims = [
        node_claim(f"m-{number}", conditions=LAUNCHED, node_name="", labels=labels)
        for number in range(1_001)
    ]
    env = FakeEnvironment(node_pool(), *claims)
    env.run(GARBAGE_COLLECTION, for_s=2)

    assert len(env.effects_by_type(Delete)) == len(claims)
    assert {mark.count for mark in env.effects_by_type(MarkUnavailable)} == {1}


def test_hundred_node_claims_are_collected_with_one_list() -> None:
    """Covers T150."""
    env = FakeEnvironment(
        *(node_claim(f"m-{number}", conditions=LAUNCHED) for number in range(100))
    )
    env.settle(GARBAGE_COLLECTION, MACHINE)

    assert env.names("NodeClaim") == []
    assert [effect.kind for effect in env.effects_by_type(Observe)].count(QueryKind.INSTANCES) == 1
    assert len(env.effects_by_type(Delete)) == 100


def test_node_claim_with_instance_is_kept() -> None:
    """Covers T151."""
    env = FakeEnvironment(node_claim(conditions=LAUNCHED), instances=[instance()])
    env.run(GARBAGE_COLLECTION, for_s=300, tick_s=10)

    assert len(env.effects_by_type(Observe)) > 10
    assert env.names("NodeClaim") == ["m-a"]
    assert env.effects_by_type(Delete) == []


@pytest.mark.parametrize(
    ("queue", "conditions", "is_deleted"),
    [
        ("notices", LAUNCHED, True),
        ("", LAUNCHED, False),
        ("notices", (*LAUNCHED, condition(CLAIM_INITIALIZED)), False),
    ],
    ids=["missed-notice", "no-queue", "initialized"],
)
def test_node_claim_whose_instance_stopped_during_its_launch(queue, conditions, is_deleted):
    env = FakeEnvironment(
        node_claim(conditions=conditions),
        instances=[instance(state=InstanceState.STOPPED)],
        settings=Settings(aws=AWSSettings(interruption_queue_name=queue)),
    )
    env.run(GARBAGE_COLLECTION, for_s=5)

    assert len(env.effects_by_type(Delete)) == is_deleted


def test_recently_launched_node_claim_is_kept() -> None:
    env = FakeEnvironment(node_claim(conditions=(condition(CLAIM_LAUNCHED, since=ago(5)),)))
    env.settle(GARBAGE_COLLECTION)

    assert env.names("NodeClaim") == ["m-a"]


def test_stale_list_is_confirmed_with_a_get() -> None:
    env = FakeEnvironment(node_claim(conditions=LAUNCHED), instances=[instance(cluster="late")])
    env.settle(GARBAGE_COLLECTION)

    assert [effect.kind for effect in env.effects_by_type(Observe)] == [
        QueryKind.INSTANCES,
        QueryKind.INSTANCE,
    ]
    assert env.effects_by_type(Delete) == []


def test_failed_list_deletes_nothing() -> None:
    env = FakeEnvironment(node_claim(conditions=LAUNCHED))
    env.fails = lambda effect: isinstance(effect, Observe)
    env.run(GARBAGE_COLLECTION, for_s=60)

    assert env.names("NodeClaim") == ["m-a"]


def test_instance_without_node_claim_is_terminated() -> None:
    env = FakeEnvironment(instances=[instance(launched_at=ago(31))])
    env.settle(GARBAGE_COLLECTION)

    assert [effect.provider_id for effect in env.effects_by_type(Terminate)] == ["sim:///a"]


@pytest.mark.parametrize(
    "spared",
    [
        {"launched_at": builders.NOW},
        {"cluster": "another"},
        {"state": InstanceState.SHUTTING_DOWN},
        {"token": "uid-machine-m-new-1"},
        {"labels": UNKNOWN},
    ],
    ids=["young", "another-cluster", "going", "live-token", "t03-unknown-provisioner"],
)
def test_instances_exempt_from_collection(spared: dict[str, Any]) -> None:
    fresh = node_claim("m-new", is_new=True, annotations={names.LAUNCH_ATTEMPT: "1"})
    env = FakeEnvironment(fresh, instances=[instance(**spared)])
    env.settle(GARBAGE_COLLECTION)

    assert env.effects_by_type(Terminate) == []


def test_abandoned_launch_is_terminated_without_node_pool() -> None:
    """Covers T03."""
    abandoned = instance(token="uid-of-a-machine-that-is-gone-1", labels=UNKNOWN)
    env = FakeEnvironment(instances=[abandoned])
    env.run(GARBAGE_COLLECTION, for_s=60)

    assert env.cloud[abandoned.provider_id].state.is_terminating


def test_node_of_the_other_api_version_is_kept_although_a_pool_has_the_same_name() -> None:
    pool = builders.provisioner()
    kept = instance(token="uid-of-a-claim-1", labels={names.NODE_POOL: pool.name})
    env = FakeEnvironment(pool, node(), instances=[kept])
    env.run(GARBAGE_COLLECTION, for_s=120)

    assert env.effects_by_type(Terminate) == env.effects_by_type(Delete) == []


def test_instance_with_registered_node_survives_deletion_of_all_crds() -> None:
    """Covers T03."""
    kept = instance(token="uid-of-a-machine-that-is-gone-1", labels=UNKNOWN)
    env = FakeEnvironment(node(), pod(), instances=[kept])
    env.run(*ALL, for_s=300)

    assert env.effects_by_type(Terminate) == env.effects_by_type(Delete) == []
    assert env.names("Node") == ["a"]


@pytest.mark.parametrize(
    ("listed", "actual", "extra_reads"),
    [("another", "another", 0), (builders.CLUSTER, "another", 1), ("another", builders.CLUSTER, 0)],
)
def test_instance_of_another_cluster_is_not_terminated(
    listed: str, actual: str, extra_reads: int
) -> None:
    """The list filter may be wrong or stale, so the cluster tag is checked again."""
    env = FakeEnvironment(instances=[instance(cluster=actual)])
    env.step(GARBAGE_COLLECTION, "all")  # Requests the list.
    observation = Observation(env.moment, (instance(cluster=listed),))
    env.view._observations[QueryKind.INSTANCES][builders.CLUSTER] = observation
    env.settle(GARBAGE_COLLECTION)

    assert len(env.effects_by_type(Observe)) == 1 + extra_reads
    assert env.effects_by_type(Terminate) == []


def test_instance_of_superseded_attempt_is_terminated() -> None:
    fresh = node_claim("m-new", is_new=True, annotations={names.LAUNCH_ATTEMPT: "2"})
    env = FakeEnvironment(fresh, instances=[instance(token="uid-machine-m-new-1")])
    env.settle(GARBAGE_COLLECTION)

    assert len(env.effects_by_type(Terminate)) == 1


def test_linked_node_claim_claims_its_instance() -> None:
    linked = node_claim("m-x", is_new=True, annotations={names.LINKED: "sim:///a"})
    env = FakeEnvironment(linked, instances=[instance()])
    env.settle(GARBAGE_COLLECTION)

    assert env.effects_by_type(Terminate) == []


def test_an_instance_with_a_node_is_drained_first() -> None:
    env = FakeEnvironment(node(), pod(), node_pool(), instances=[instance()])
    env.run(GARBAGE_COLLECTION, TERMINATION, for_s=20)
    assert env.effects_by_type(Terminate) == []

    env.run(GARBAGE_COLLECTION, TERMINATION, for_s=40)
    assert env.names("Node") == []
    assert env.effects_by_type(Terminate)


def test_instance_with_unmanaged_node_is_kept() -> None:
    env = FakeEnvironment(node(is_ours=False), instances=[instance()])
    env.run(GARBAGE_COLLECTION, for_s=60)

    assert env.effects_by_type(Terminate) == env.effects_by_type(Delete) == []


def test_kept_instance_names_its_unmanaged_node() -> None:
    other = builders.replace_fields(node("b", is_ours=False), spec__provider_id=node().provider_id)
    env = FakeEnvironment(node(), other, node_pool(), instances=[instance()])
    env.run(GARBAGE_COLLECTION, for_s=60)

    assert {event.message for event in env.events()} == {
        "instance sim:///a has no NodeClaim, but is kept because node b is not managed by unmoor"
    }


def test_node_claim_deleted_in_mid_launch_leaks_nothing() -> None:
    """Its unregistered node has a pod, and is drained before the instance terminates."""
    lost = node_claim(
        deleted_at=builders.NOW,
        provider_id="",
        node_name="",
        conditions=(),
        annotations={names.LAUNCH_ATTEMPT: "1"},
    )
    launched = instance(token=f"{lost.uid}-1")
    env = FakeEnvironment(lost, node(is_joined=False), pod(), node_pool(), instances=[launched])
    env.run(*ALL, for_s=300)

    adoption = next(effect for effect in env.effects_by_type(Patch) if effect.ref.kind == "Node")
    assert adoption.resource_version == "1"  # it replaces the finalizers
    order = [type(effect) for effect in env.effects]
    assert order.index(Evict) < order.index(Terminate)
    assert env.names("NodeClaim") == env.names("Node") == env.names("Pod") == []
    assert env.cloud[launched.provider_id].state.is_terminating


def test_unregistered_node_of_instance_without_token_is_kept() -> None:
    env = FakeEnvironment(node(is_joined=False), instances=[instance(token="")])
    env.run(*ALL, for_s=300)

    assert env.effects_by_type(Terminate) == env.effects_by_type(Delete) == []


def test_undecodable_node_claim_suspends_instance_gc() -> None:
    env = FakeEnvironment(instances=[instance()])
    env.view._undecodable["NodeClaim"]["", "m-x"] = DecodeFailure("spec.taints: expected array")
    env.run(GARBAGE_COLLECTION, for_s=300, tick_s=10)
    assert env.effects_by_type(Terminate) == []

    env.view._undecodable["NodeClaim"].clear()
    env.run(GARBAGE_COLLECTION, for_s=300, tick_s=10)
    assert env.effects_by_type(Terminate)


def test_no_effects_without_cluster_name_and_cloud() -> None:
    env = FakeEnvironment(node_claim(conditions=LAUNCHED), identity=OperatorIdentity())
    env.run(GARBAGE_COLLECTION, for_s=30)

    assert env.effects == []


def test_lists_are_more_frequent_after_startup() -> None:
    env = FakeEnvironment()
    env.run(GARBAGE_COLLECTION, for_s=900, tick_s=5)

    times = len(env.effects_by_type(Observe))
    assert 20 + 5 <= times <= 20 + 7


# Leases


def lease(namespace: str = "kube-node-lease", *, is_owned: bool = False) -> Lease:
    return Lease(
        metadata=ObjectMeta(
            name="a",
            namespace=namespace,
            uid="uid-lease",
            creation_timestamp=builders.LONG_AGO,
            owner_references=(builders.owner("Node", "a"),) if is_owned else (),
        )
    )


def test_a_deleted_lease_is_counted() -> None:
    """Covers T154."""
    env = FakeEnvironment(lease())
    env.settle(LEASE)

    assert env.metric_total("nodes_leases_deleted") == 1


def test_a_lease_with_an_owner_stays() -> None:
    """Covers T155."""
    env = FakeEnvironment(lease(is_owned=True))
    env.settle(LEASE)

    assert env.names("Lease") == ["a"]


def test_lease_without_owner_is_deleted() -> None:
    """Covers T156."""
    env = FakeEnvironment(lease())
    env.settle(LEASE)

    assert env.names("Lease") == []


def test_leases_in_other_namespaces_are_ignored() -> None:
    """Covers T157."""
    env = FakeEnvironment(lease("elsewhere"))
    env.settle(LEASE)

    assert env.names("Lease") == ["a"]


def test_lease_with_existing_node_is_kept() -> None:
    env = FakeEnvironment(lease(), node())
    env.settle(LEASE)

    assert env.names("Lease") == ["a"]


# Consistency


def test_pdb_blocking_termination_is_reported() -> None:
    """Covers T152."""
    env = FakeEnvironment(
        node_claim(deleted_at=builders.NOW), node(), pod(), pdb(max_unavailable=0)
    )
    env.settle(CONSISTENCY)
    event = env.events("FailedConsistencyCheck")[0]

    assert event.regarding.name == "m-a"
    assert "PDB shop/web" in event.message
    assert [f.labels for f in env.metrics] == [{"check": "Termination"}]


def test_a_node_that_is_too_small_is_reported() -> None:
    """Covers T153."""
    env = FakeEnvironment(
        node_claim(capacity={"memory": "128Gi"}), node(capacity={"memory": "64Gi"})
    )
    env.settle(CONSISTENCY)

    assert "50.0% of the memory" in env.events("FailedConsistencyCheck")[0].message


def test_node_claim_is_checked_every_ten_minutes() -> None:
    env = FakeEnvironment(
        node_claim(capacity={"memory": "128Gi"}), node(capacity={"memory": "64Gi"})
    )
    env.run(CONSISTENCY, for_s=1300, tick_s=10)

    assert len(env.events("FailedConsistencyCheck")) == 3


def test_consistent_node_claim_has_no_events() -> None:
    env = FakeEnvironment(node_claim(), node())
    env.settle(CONSISTENCY)

    assert env.effects == []


def test_missing_resource_is_reported() -> None:
    expected: dict[str, str | int | float]
    expected = {"cpu": "4", "example.org/gpu": "1", "memory": "much"}
    env = FakeEnvironment(node_claim(capacity=expected), node(capacity={"cpu": "4"}))
    env.settle(CONSISTENCY)
    messages = [event.message for event in env.events("FailedConsistencyCheck")]

    assert messages[0] == "node a reports no example.org/gpu"
    assert "'much' is not a quantity" in messages[1]


def test_launching_or_deleting_node_claim_is_not_compared() -> None:
    env = FakeEnvironment(
        node_claim("m-new", is_new=True),
        node_claim(deleted_at=builders.NOW, capacity={"memory": "128Gi"}),
        node(capacity={"memory": "64Gi"}),
    )
    env.settle(CONSISTENCY)

    assert env.effects == []


def test_deleting_node_claims_and_foreign_instances_are_ignored() -> None:
    foreign = builders.instance()
    env = FakeEnvironment(
        node_claim(conditions=LAUNCHED, deleted_at=builders.NOW),
        node_claim("m-b", conditions=LAUNCHED, is_ours=False),
    )
    env.cloud["aws:///i-1"] = type(foreign)(
        provider_id="aws:///i-1",
        state=InstanceState.RUNNING,
        instance_type="",
        zone="",
        capacity_type="",
        cluster=builders.CLUSTER,
        launched_at=builders.LONG_AGO,
    )
    env.settle(GARBAGE_COLLECTION)

    assert env.effects_by_type(Terminate) == env.effects_by_type(Delete) == []


def test_failed_termination_of_orphaned_instance_is_retried() -> None:
    env = FakeEnvironment(instances=[instance()])
    env.fails = lambda effect: isinstance(effect, Terminate)
    env.run(GARBAGE_COLLECTION, for_s=12)

    assert 2 <= len(env.effects_by_type(Terminate)) <= 4


@pytest.mark.parametrize("annotations", [{}, {names.STUCK_INSTANCES: "[malformed"}])
def test_check_reports_a_stuck_instance_without_a_claim_until_it_has_terminated(annotations):
    pool = builders.replace_fields(builders.node_pool(), metadata__annotations=annotations)
    stuck = instance(state=InstanceState.SHUTTING_DOWN)

    def check(listed, first_seen_s):
        nonlocal pool
        now = builders.moment()
        seen = gone_nodes.track_instances(listed, {}, builders.moment(first_seen_s))
        step = gone_nodes.report_stuck_instances(builders.make_view(pool), listed, seen, now)
        for patch in (effect for effect in step.effects if isinstance(effect, Patch)):
            written = {k: v for k, v in patch.body["metadata"]["annotations"].items() if v}
            pool = builders.replace_fields(pool, metadata__annotations=written)
        findings = run_checks(builders.make_view(pool), now)
        return [f.why for f in findings if f.rule == "instance-stuck-terminating"]

    assert check([stuck], -60) == []
    [cause] = check([stuck], -1300)
    assert stuck.provider_id in cause
    assert check([stuck], 0) == [cause], "a restart must not forget it"
    assert check([], 0) == []
