"""Provisioning events and verdicts, and their rate limits."""

from typing import Any

import pytest

from tests.support.builders import node, node_claim
from tests.support.engine.objects import instance_type, make_view
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.pending_pods import (
    node_pool,
    only_node_claim,
    pending_env,
    pending_pod,
    provisioned_env,
    unschedulable_pods,
)
from tests.support.lifecycle.reconcilers import PROVISIONING
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.engine import solver
from unmoor.engine.cluster_state import ClusterState
from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.engine.results import SchedulingResult
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.lifecycle.provisioning.events import (
    ProvisioningResult,
    PublishedEvents,
    build_events,
    build_verdicts,
)
from unmoor.model import names
from unmoor.model.core.meta import Key
from unmoor.policy.provisioning.pending_pods import PendingPods
from unmoor.steps.verdict import Reason, Verdict


def next_verdicts(env: FakeEnvironment, reason: Reason) -> list[Verdict]:
    """The verdicts with this reason from the next pass."""
    env.memories.clear()
    env.step(PROVISIONING, "all")
    env.wait(1)
    # The first may only request the instance types.
    steps = [env.step(PROVISIONING, "all") for _ in range(2)]
    return [verdict for step in steps for verdict in step.verdicts if verdict.reason is reason]


@BOTH_KINDS
def test_nominated_event_names_the_node_claim(
    pool_kind,
) -> None:
    noun = pool_kind.terms.claim_noun
    env = provisioned_env(pending_pod())
    [event] = env.events("Nominated")

    assert (event.regarding.name, event.is_warning) == ("web-1", False)
    assert (
        event.message
        == f"pod should schedule on {noun} {only_node_claim(env).name}, which is launching"
    )


def test_nominated_event_is_published_once_per_target() -> None:
    env = provisioned_env(node(), node_claim(), pending_pod())
    env.run(PROVISIONING, for_s=300, tick_s=10)
    assert [event.message for event in env.events("Nominated")] == ["pod should schedule on node a"]
    env.drop(env.view.node("a"))
    env.drop(env.view.node_claim("m-a"))
    env.run(PROVISIONING, for_s=15)

    assert len(env.events("Nominated")) == 2


def test_nominated_events_are_rate_limited() -> None:
    pods = [pending_pod(f"web-{number:02}", cpu="10m") for number in range(40)]
    large_node = node(allocatable={"cpu": "8", "pods": "100"})
    env = provisioned_env(large_node, node_claim(), *pods)
    assert len(env.events("Nominated")) == 10
    env.wait(10)
    env.settle(PROVISIONING)

    assert len(env.events("Nominated")) == 20
    assert len({event.regarding.name for event in env.events("Nominated")}) == 20


def test_failed_scheduling_is_published_every_five_minutes() -> None:
    env = provisioned_env(pending_pod(cpu="100"))
    [event] = env.events("FailedScheduling")
    assert event.is_warning
    assert event.message.startswith("pod shop/web-1 is unschedulable on existing and new nodes: ")
    env.run(PROVISIONING, for_s=285, tick_s=5)
    assert len(unschedulable_pods(env)) == 1
    env.run(PROVISIONING, for_s=20, tick_s=5)

    assert len(unschedulable_pods(env)) == 2


def test_failed_scheduling_events_are_capped_per_pass() -> None:
    env = provisioned_env(*(pending_pod(f"web-{number}", cpu="100") for number in range(130)))
    assert len(unschedulable_pods(env)) == 100
    env.run(PROVISIONING, for_s=20, tick_s=10)

    assert len(unschedulable_pods(env)) == 130
    assert len(set(unschedulable_pods(env))) == 130


class FirstOnlyDiagnosis(dict[Key, tuple[FilterFailure, ...]]):
    """Diagnoses only the first pod that is looked up."""

    def get(self, key: Key, default: Any = None) -> Any:
        is_first = not any(self.values())
        self[key] = self[key] or (
            (FilterFailure(Constraint.RESOURCES, "cpu", "4 short"),) * is_first
        )
        return self[key] or default


def test_every_pod_eventually_gets_a_diagnosis() -> None:
    too_large = tuple(pending_pod(f"web-{number}", cpu="100") for number in range(4))
    env, demand = pending_env(*too_large), PendingPods(unschedulable=too_large)
    published, received = PublishedEvents(), []
    for _ in too_large:
        failures = FirstOnlyDiagnosis.fromkeys((pod.key for pod in too_large), ())
        result = ProvisioningResult(
            cluster=ClusterState(view=env.view), plan=SchedulingResult(unschedulable=failures)
        )
        events, published = build_events(env.view, demand, result, published, env.moment)
        received += [event.regarding.name for event in events]
        env.wait(10)

    assert received == [pod.name for pod in too_large]


def test_undiagnosed_pod_gets_its_event_in_a_later_pass() -> None:
    first_pod, second_pod = pending_pod("one", cpu="100"), pending_pod("other", cpu="200")
    env, demand = (
        pending_env(first_pod, second_pod),
        PendingPods(unschedulable=(first_pod, second_pod)),
    )
    failure = FilterFailure(Constraint.RESOURCES, "cpu", "4 short")
    cluster, published = ClusterState(view=env.view), PublishedEvents()
    first = ProvisioningResult(
        cluster=cluster,
        plan=SchedulingResult(unschedulable={first_pod.key: (), second_pod.key: (failure,)}),
    )
    later = ProvisioningResult(
        cluster=cluster,
        plan=SchedulingResult(unschedulable={first_pod.key: (failure,), second_pod.key: ()}),
    )

    first_events, published = build_events(env.view, demand, first, published, env.moment)
    later_events, published = build_events(env.view, demand, later, published, env.moment)

    assert [event.regarding.name for event in (*first_events, *later_events)] == ["other", "one"]
    assert {verdict.message for verdict in build_verdicts(demand, first)} == {
        "pod shop/one is unschedulable on existing and new nodes; a later pass reports the cause",
        "pod shop/other is unschedulable on existing and new nodes: insufficient cpu (4 short)",
    }


def test_pod_of_deleting_node_gets_no_event() -> None:
    leaving = pending_pod("old", on="a", cpu="100")
    env = provisioned_env(
        node(deleted_at=node().metadata.creation_timestamp), node_claim(), leaving
    )
    [verdict] = next_verdicts(env, Reason.UNPLACEABLE)

    assert env.events() == []
    assert (verdict.subject.name, verdict.is_warning) == ("old", False)


def test_created_node_claims_are_summarized() -> None:
    env = pending_env(pending_pod("web-1"), pending_pod("web-2"))
    env.run(PROVISIONING, for_s=0.9, tick_s=0.9)
    [verdict] = next_verdicts(env, Reason.PLANNED)

    assert verdict.message == "NodePool default is creating 1 NodeClaim for 2 unschedulable pods"
    assert verdict.evidence == {"pods": 2, "machines": 1}
    assert not verdict.is_blocking


def test_summary_counts_pods_still_to_be_evicted() -> None:
    leaving = pending_pod("old", on="a")
    env = pending_env(node(deleted_at=node().metadata.creation_timestamp), node_claim(), leaving)
    env.run(PROVISIONING, for_s=0.9, tick_s=0.9)
    [verdict] = next_verdicts(env, Reason.PLANNED)

    assert verdict.message == (
        "NodePool default is creating 1 NodeClaim for 1 unschedulable pod, 1 of them still to be "
        "evicted"
    )


def test_exceeded_limit_is_reported_for_each_pod() -> None:
    full = node_pool(limits={"resources": {"cpu": "2"}}, used={"cpu": "3"})
    pods = [pending_pod(f"web-{number}", cpu="100m") for number in range(3)]
    env = provisioned_env(*pods, full)
    verdicts, [skipped] = (
        next_verdicts(env, Reason.UNPLACEABLE),
        next_verdicts(env, Reason.NODE_POOL_SKIPPED),
    )
    expected_text = "NodePool default is limited to 2 (spec.limits), 3 already in use"

    assert [created.subject.name for created in verdicts] == ["web-0", "web-1", "web-2"]
    assert expected_text in verdicts[0].message
    assert (skipped.subject.name, expected_text in skipped.message) == ("default", True)


def preference() -> dict[str, Any]:
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"a": "b"}}}
    terms = [{"weight": 1, "podAffinityTerm": term}]
    return {
        "affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}}
    }


def test_preference_that_may_block_consolidation_is_logged() -> None:
    [verdict] = next_verdicts(
        provisioned_env(pending_pod(spec=preference())), Reason.MAY_HINDER_CONSOLIDATION
    )

    assert not verdict.is_blocking
    assert verdict.event == ""
    assert "pod shop/web-1 has preferred pod anti-affinity" in verdict.message


def test_relaxed_preference_is_reported() -> None:
    zone = {"key": "topology.kubernetes.io/zone", "operator": "In", "values": ["nowhere"]}
    preferred = [{"weight": 1, "preference": {"matchExpressions": [zone]}}]
    spec = {
        "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
    }
    [verdict] = next_verdicts(provisioned_env(pending_pod(spec=spec)), Reason.PREFERENCE_RELAXED)

    assert verdict.is_blocking
    assert "relaxed a scheduling preference of pod shop/web-1" in verdict.message


def test_failures_are_listed_per_node_pool_up_to_a_limit() -> None:
    own = [{"key": "own", "effect": "NoSchedule"}]
    tainted = [node_pool(f"own-{number}", taints=own) for number in range(6)]
    env = provisioned_env(pending_pod(cpu="1000"), *tainted, node_pool("general"))

    (event,) = env.events("FailedScheduling")
    assert event.message.count("no instance type is large enough") == 1
    assert "(at general, own-5, own-4, own-3); no toleration for own" in event.message
    assert event.message.endswith(" (at own-5, own-4, own-3); and 3 more pools")


def test_only_first_misconfigured_node_pool_is_explained() -> None:
    broken = [node_pool(f"broken-{number}", weight=200) for number in range(5)]
    tainted = node_pool("general", taints=[{"key": "own", "effect": "NoSchedule"}])
    env = provisioned_env(pending_pod(), *broken, tainted)

    (event,) = env.events("FailedScheduling")
    assert event.message.endswith(
        "(at general); nodepool/broken-4: spec.weight is '200': must be at most 100; use 1 to "
        "100; also misconfigured (see their events): broken-3, broken-2, broken-1 "
        "and 1 more"
    )


def test_insufficient_capacity_is_not_listed_as_misconfigured() -> None:
    typo = [{"key": names.ZONE, "operator": "In", "values": ["nowhere"]}]
    bad = [node_pool(name, requirements=typo) for name in ("a-bad", "b-bad")]
    unavailable = instance_type("m.large", is_available=False)
    cluster, pod = (
        build_cluster_state(make_view(*bad, node_pool("sound")), (unavailable,)),
        pending_pod(),
    )
    result = ProvisioningResult(cluster=cluster, plan=solver.solve(cluster, [pod]))
    [message] = [
        verdict.message
        for verdict in build_verdicts(PendingPods(unschedulable=(pod,)), result)
        if verdict.reason is Reason.UNPLACEABLE
    ]

    assert (
        ": nodepool/sound: spec.template.spec.requirements: insufficient capacity for m.large"
        in message
    )
    assert message.index("nodepool/sound") < message.index("nodepool/b-bad")
    assert message.endswith("also misconfigured (see their events): a-bad")


def test_only_first_unsatisfiable_requirement_is_explained() -> None:
    keys = {names.ZONE: "nowhere", names.ARCH: "mips"}
    typos = [{"key": key, "operator": "In", "values": [value]} for key, value in keys.items()]
    env = provisioned_env(pending_pod(), node_pool("unsold", requirements=typos))

    (event,) = env.events("FailedScheduling")
    assert "In [mips]; options: " in event.message
    assert event.message.endswith("; and 1 more")


def published_causes(*passes: tuple[float, FilterFailure]) -> list[str]:
    """The causes that are published for a pod with these failures at these times."""
    pod = pending_pod("web", cpu="100")
    env, demand, published = (
        pending_env(pod),
        PendingPods(unschedulable=(pod,)),
        PublishedEvents(),
    )
    received, at = [], 0.0
    for when, failure in passes:
        env.wait(when - at)
        at = when
        result = ProvisioningResult(
            cluster=ClusterState(view=env.view),
            plan=SchedulingResult(unschedulable={pod.key: (failure,)}),
        )
        events, published = build_events(env.view, demand, result, published, env.moment)
        received += [event.message.rpartition(": ")[2] for event in events]
    return received


TAINTED = FilterFailure(Constraint.TAINT, "own", "no toleration")
SHORT, SHORTER = (FilterFailure(Constraint.RESOURCES, "cpu", f"{n} short") for n in (4, 31))


@pytest.mark.parametrize(
    ("passes", "received"),
    [
        pytest.param([(0, SHORT), (10, SHORT)], [str(SHORT)], id="the same"),
        pytest.param([(0, SHORT), (10, SHORTER)], [str(SHORT)], id="only the figure is another"),
        pytest.param([(0, SHORT), (10, TAINTED)], [str(SHORT), "no toleration"], id="another"),
        pytest.param(
            [(0, SHORT), (10, TAINTED), (20, SHORTER)],
            [str(SHORT), "no toleration", str(SHORTER)],
            id="the first again",
        ),
        pytest.param(
            [(at * 10, (SHORT, TAINTED)[at % 2]) for at in range(30)],
            [str(SHORT), "no toleration", str(SHORT)],
            id="to and fro",
        ),
        pytest.param([(0, SHORT), (301, SHORTER)], [str(SHORT), str(SHORTER)], id="later"),
    ],
)
def test_changed_cause_is_published_at_once(
    passes: list[tuple[float, FilterFailure]], received: list[str]
) -> None:
    assert published_causes(*passes) == received
