"""Scenarios from public bug reports on expiration and drift (`tests/reports.toml`)."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import condition, instance, replace_fields
from tests.support.engine.objects import daemon_pod, daemon_set, make_pod_spec
from tests.support.lifecycle.drift_condition import (
    drift_condition,
    drift_reason,
    hashed_node_pool,
    make_env,
)
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import PROVISIONER
from tests.support.lifecycle.replacements import (
    RECONCILERS,
    VALIDATION_S,
    deleted_nodes,
    register_replacement_node,
    replacement,
)
from tests.support.lifecycle.scenarios import get_node_claim
from tests.support.policy import rolling_replacement
from tests.support.policy.priced_cluster import (
    TYPES,
    consolidating_pool,
    disrupted_nodes,
    get_verdict,
    make_context,
    pod,
)
from unmoor.model import names
from unmoor.model.core.meta import Object
from unmoor.model.disruption import DisruptionPhase, ReplacementSpec
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import rfc3339
from unmoor.policy.command_reasons import strip_names
from unmoor.policy.types import Proposal
from unmoor.steps.effects import AnyEffect, Create
from unmoor.steps.verdict import Method, Reason


def requirement(key: str, *values: str) -> dict[str, Any]:
    return {"key": key, "operator": "In", "values": list(values)}


def test_hash_version_change_is_not_drift_but_later_edit_is() -> None:
    """Covers D01."""
    older = {names.NODE_POOL_HASH: "v0-4711"}
    env = make_env(
        annotations=older, now=replace_fields(hashed_node_pool(), metadata__annotations=older)
    )
    env.settle(PROVISIONER)
    assert drift_reason(env) == ("", "")
    new_hash = get_node_claim(env).metadata.annotations[names.NODE_POOL_HASH]
    assert new_hash != "v0-4711"

    env.put(hashed_node_pool(labels={"a": "b"}))
    env.settle(PROVISIONER)
    assert drift_reason(env)[0] == "NodePoolDrifted"


@pytest.mark.parametrize(
    ("types", "is_drift"),
    [(("m.large",), False), (("m.large", "m.huge"), False), (("m.huge",), True)],
)
def test_widened_requirement_is_not_drift(types: tuple[str, ...], *, is_drift: bool) -> None:
    """Covers D03."""
    labels: dict[str, Any] = {names.INSTANCE_TYPE: "m.large"}
    before = hashed_node_pool(requirements=[requirement(names.INSTANCE_TYPE, "m.large")])
    now = hashed_node_pool(requirements=[requirement(names.INSTANCE_TYPE, *types)], weight=7)

    env = make_env(before=before, now=now, node_labels=labels)
    env.change(get_node_claim(env), metadata__labels=get_node_claim(env).metadata.labels | labels)

    assert (drift_condition(env) is not None) == is_drift


@pytest.mark.parametrize(
    ("kinds", "is_drift"), [(("reserved", "on-demand"), False), (("reserved",), True)]
)
def test_current_capacity_type_is_compared_with_requirements(
    kinds: tuple[str, ...], *, is_drift: bool
) -> None:
    """The labels hold the current capacity type, which differs from that at launch. Covers D07."""
    env = make_env(
        before=hashed_node_pool(requirements=[requirement(names.CAPACITY_TYPE, "reserved")]),
        now=hashed_node_pool(requirements=[requirement(names.CAPACITY_TYPE, *kinds)]),
    )

    assert (drift_condition(env) is not None) == is_drift


def two_node_pool_env(method: Method) -> FakeEnvironment:
    """Eligible nodes a and c of different pools, each with a pod that fits nowhere else."""
    objects: list[Object] = [
        consolidating_pool(name, consolidation=None, ttlSecondsUntilExpired=30)
        for name in ("default", "other")
    ]
    for name, pool, since_s in (("a", "default", -3600.0), ("c", "other", -60.0)):
        objects += rolling_replacement.due_node(name, method, since_s, node_pool=pool)
        selector = {"nodeSelector": {names.NODE_POOL: pool}}
        objects.append(pod(f"web{name}-1", name, "20", spec=selector))
    env = FakeEnvironment(*objects, instances=[instance("a"), instance("c")])
    env.types = TYPES
    return env


def propose_after_replacement(reason: str, after_s: float = 0.0, only: str = "ab") -> Proposal:
    """Node a replaced node old for ``reason``; a and b have drifted in the same way."""
    command = builders.disruption(
        "drift-1", nodes=("old",), method="drift", phase=DisruptionPhase.SUCCEEDED
    )
    summary = f"{reason}; launching 1 replacement, then evicting 1 pod"
    replacements = (ReplacementSpec(name="m-a"),)
    command = replace_fields(
        command, spec=replace_fields(command.spec, reason=summary, replacements=replacements)
    )
    node_a, node_claim = rolling_replacement.due_node("a", Method.DRIFT)
    node_claim = replace_fields(node_claim, metadata__creation_timestamp=builders.NOW)
    others = rolling_replacement.due_node("b", Method.DRIFT, -3600)
    ctx = make_context(
        rolling_replacement.EXPIRING_POOL, node_a, node_claim, others, command, after_s=after_s
    )
    ctx.candidate_cache.restrict(lambda entry: entry.name in only)
    return rolling_replacement.PROPOSE[Method.DRIFT](ctx)


def test_single_node_evaluation_sees_replacement_drifted_at_launch() -> None:
    verdict = get_verdict(
        propose_after_replacement("AMIDrift: image ami-1 -> ami-2", only="b"), "b"
    )

    assert (verdict.reason, verdict.evidence["until"]) == (
        Reason.REPLACEMENT_DRIFTED,
        rfc3339(builders.at(1800)),
    )


@pytest.mark.parametrize(
    ("reason", "after_s", "expected"),
    [
        ("AMIDrift: image ami-1 -> ami-2", 0.0, []),
        ("AMIDrift: image ami-1 -> ami-2", 1799.0, []),
        ("AMIDrift: image ami-1 -> ami-2", 1800.0, ["b", "a"]),  # one is tried again
        ("AMIDrift: image ami-0 -> ami-1", 0.0, ["b", "a"]),  # a newer image
        ("SubnetDrift: subnet x -> one of y", 0.0, ["b", "a"]),
    ],
)
def test_replacement_with_same_drift_stops_the_rollout(
    reason: str, after_s: float, expected: list[str]
) -> None:
    """Covers D09."""
    proposal = propose_after_replacement(reason, after_s)

    assert disrupted_nodes(proposal) == expected
    if not expected:
        for name in "ab":
            verdict = get_verdict(proposal, name)
            assert (verdict.reason, verdict.event) == (
                Reason.REPLACEMENT_DRIFTED,
                "DeprovisioningBlocked",
            )
            assert "NodeClaim m-a, which replaced old in drift-1" in verdict.message


def test_rollout_stops_at_first_replacement_that_drifts_alike() -> None:
    """Covers D09."""
    objects: list[Object] = [consolidating_pool(consolidation=None)]
    for name, since_s in (("a", -3600.0), ("c", -60.0)):
        objects += [
            *rolling_replacement.due_node(name, Method.DRIFT, since_s),
            pod(f"web{name}-1", name, "20"),
        ]
    env = FakeEnvironment(*objects, instances=[instance("a"), instance("c")])
    env.types = TYPES
    env.run(*RECONCILERS, for_s=VALIDATION_S + 5)
    large: dict[str, Any] = {"cpu": "32", "memory": "128Gi", "pods": "100"}
    register_replacement_node(env, allocatable=large, capacity=large)
    new_node_claim = replacement(env)
    assert new_node_claim is not None
    env.run(*RECONCILERS, for_s=10)
    assert deleted_nodes(env) == ["a"]

    last = condition(CLAIM_DRIFTED, since=env.moment.wall)
    same_drift = replace_fields(last, reason="AMIDrift", message="image ami-1 -> ami-2")
    new_node_claim = env.view.node_claim(new_node_claim.name)
    assert new_node_claim is not None
    env.change(new_node_claim, status__conditions=(*new_node_claim.status.conditions, same_drift))
    env.run(*RECONCILERS, for_s=1500, tick_s=10)
    assert deleted_nodes(env) == ["a"]
    assert any("which replaced a in drift-" in event.message for event in env.events())

    env.run(*RECONCILERS, for_s=600, tick_s=10)
    assert len(env.names("Disruption")) > 1


def test_drift_comparison_ignores_node_names() -> None:
    """Covers D09."""
    labels = "RequirementsDrifted: kubernetes.io/arch In [amd64], and node {} has none"

    def anonymize(name: str) -> str:
        return strip_names(labels.format(name), (name, f"m-{name}"))

    assert anonymize("ip-10-0-0-1.ec2") == anonymize("ip-10-0-0-12.ec2")
    assert anonymize("has") != labels.format("has")
    assert strip_names("node ab-1", ("ab",)) == "node ab-1"


def test_failing_replacement_does_not_starve_other_node_pools() -> None:
    """Covers D11."""
    env = two_node_pool_env(Method.DRIFT)

    def is_for_the_first(effect: AnyEffect) -> bool:
        return isinstance(effect, Create) and "default-" in effect.ref.name

    env.refuses = is_for_the_first
    env.run(*RECONCILERS, for_s=240, tick_s=2)
    tried = {
        disruption.spec.nodes[0].name: disruption.phase
        for disruption in env.view.sorted(DISRUPTIONS)
    }
    assert tried == {"a": DisruptionPhase.CANCELLED, "c": DisruptionPhase.LAUNCHING}


def test_empty_drifted_node_is_deleted_first_without_consolidation() -> None:
    """Covers D13."""
    off = consolidating_pool(consolidation={"enabled": False})
    filled = (*rolling_replacement.due_node("a", Method.DRIFT, -3600), pod("web-1", "a"))
    proposal = rolling_replacement.PROPOSE[Method.DRIFT](
        make_context(off, *filled, rolling_replacement.due_node("b", Method.DRIFT))
    )

    assert disrupted_nodes(proposal) == ["b"]
    assert proposal.command is not None
    assert proposal.command.replacements == ()


def test_affinity_to_daemon_pod_blocks_drift_and_is_reported() -> None:
    """R53. Covers D15."""
    affinity = {
        "podAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": [
                {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "cni"}}}
            ]
        }
    }
    cni_pod = replace_fields(
        daemon_pod("cni-1", on="a", owner="cni"), metadata__labels={"app": "cni"}
    )
    drifted = (
        rolling_replacement.due_node("a", Method.DRIFT),
        daemon_set("cni", make_pod_spec({"cpu": "100m"})),
        cni_pod,
    )

    proposal = rolling_replacement.propose(
        Method.DRIFT, *drifted, pod("web-1", "a", spec={"affinity": affinity})
    )

    assert disrupted_nodes(proposal) == []
    verdict = get_verdict(proposal, "a")
    assert (verdict.reason, verdict.event) == (Reason.PODS_UNSCHEDULABLE, "DeprovisioningBlocked")
    assert "no matching pod in machine#0" in verdict.message


def test_bare_pod_does_not_block_expiration() -> None:
    """Covers E07."""
    bare = pod("web-1", "a", owners=[], status={"conditions": []})

    assert disrupted_nodes(
        rolling_replacement.propose(
            Method.EXPIRATION, rolling_replacement.due_node("a", Method.EXPIRATION), bare
        )
    ) == ["a"]


def test_simultaneously_expired_nodes_are_replaced_one_at_a_time() -> None:
    """Covers W13."""
    objects: list[Object] = [consolidating_pool(consolidation=None, ttlSecondsUntilExpired=30)]
    for name in "abc":
        objects += rolling_replacement.due_node(name, Method.EXPIRATION, -60)
        objects.append(pod(f"db-{name}", name, "20", labels={"app": "db"}))
    env = FakeEnvironment(*objects, instances=[instance(name) for name in "abc"])
    env.types = TYPES
    env.run(*RECONCILERS, for_s=VALIDATION_S + 400, tick_s=2)

    assert deleted_nodes(env) == []
    [running] = env.view.sorted(DISRUPTIONS)
    assert [n.name for n in running.spec.nodes] == ["a"]
    assert running.phase is DisruptionPhase.LAUNCHING
