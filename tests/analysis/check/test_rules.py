"""Tests each check rule on a cluster with the problem and a similar one without it."""

from typing import Any

import msgspec
import pytest

from tests.support.analysis.adoption_cases import CASES as ADOPTION_CASES
from tests.support.analysis.explain import (
    NODE_A,
    SSD_SELECTOR,
    SUCCEEDED_COMMAND,
    TIMED_PROTECTION,
    WEB,
    annotated_node_pool,
    budgeted_node_pool,
)
from tests.support.app import explain_shutdown, kubectl_dumps, v1_dumps
from tests.support.builders import (
    at,
    condition,
    node_claim,
    owner,
    pdb,
    replace_fields,
    with_budgets,
)
from tests.support.policy.priced_cluster import (
    SMALL,
    consolidating_pool,
    make_context,
    node,
    pod,
)
from unmoor.analysis.check import applications
from unmoor.analysis.check.finding import Finding
from unmoor.analysis.check.rules import RULES
from unmoor.analysis.check.runner import run_checks
from unmoor.analysis.explain.pod import explain_pod
from unmoor.lifecycle.shutdown import node_patches
from unmoor.model import kinds, names
from unmoor.model.core.meta import Condition, without_nulls
from unmoor.model.core.taint import Taint
from unmoor.model.core.workload import DaemonSet, Job
from unmoor.model.disruption import Health, HealthResult, ReplacementSpec
from unmoor.policy.drift.rollout import get_revision
from unmoor.policy.shutdown.out_of_service_taint import TAINT
from unmoor.policy.shutdown.status import TERMINATED_MESSAGE


def run_check(*objects: Any) -> tuple[Finding, ...]:
    ctx = make_context(*objects)
    return run_checks(ctx.view, ctx.moment)


def windowed_node_pool(end: str) -> Any:
    window = f'[{{"reasons": ["Expired"], "start": "22:00", "end": "{end}"}}]'
    return replace_fields(
        expiring_node_pool(86400), metadata__annotations={names.MAINTENANCE_WINDOWS: window}
    )


def windowed_pod(name: str, start: str, end: str = "23:30", zone: str = "UTC") -> Any:
    window = f'[{{"start": "{start}", "end": "{end}", "timeZone": "{zone}"}}]'
    return pod(name, "a", annotations={names.MAINTENANCE_WINDOWS: window})


def gang_member(name: str, zone: str) -> tuple[Any, ...]:
    member = pod(f"train-{name}", name, labels={names.GANG_LABELS[0]: "train"})
    return (*node(name, labels={names.ZONE: f"test-zone-{zone}"}), member)


def paced_node_pool(interval: str) -> Any:
    return replace_fields(expiring_node_pool(86400), metadata__annotations={names.PACE: interval})


def two_replicas(**overrides: Any) -> tuple[Any, ...]:
    return (*NODE_A, *node("b"), pod("web-1", "a", **overrides), pod("web-2", "b", **overrides))


def ready_replicas(node_names: str) -> tuple[Any, ...]:
    pods = (pod(f"web-{index}", name) for index, name in enumerate(node_names))
    ready = (Condition(type="Ready", status="True"),)
    return tuple(replace_fields(replica, status__conditions=ready) for replica in pods)


def anti_affinity(key: str, app: str = "web") -> dict[str, Any]:
    term = {"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
    return {"affinity": {"podAntiAffinity": required}}


def self_affinity() -> dict[str, Any]:
    return {
        "affinity": {"podAffinity": anti_affinity(names.HOSTNAME)["affinity"]["podAntiAffinity"]}
    }


def allowing_pdb(allowed: int) -> Any:
    return replace_fields(max_unavailable_pdb(allowed), status__disruptions_allowed=allowed)


def daemon_set(cpu: str) -> DaemonSet:
    spec = {"containers": [{"name": "main", "resources": {"requests": {"cpu": cpu}}}]}
    meta = {"name": "agent", "namespace": "system", "uid": "uid-agent"}
    return msgspec.convert({"metadata": meta, "spec": {"template": {"spec": spec}}}, DaemonSet)


def job_with_pod(backoff_limit: int) -> Any:
    meta = {"name": "run", "namespace": "shop", "uid": "uid-Job-run"}
    job = msgspec.convert({"metadata": meta, "spec": {"backoffLimit": backoff_limit}}, Job)
    return job, replace_fields(pod("run-1", "a"), metadata__owner_references=(owner("Job", "run"),))


def zonal_node_pool(name: str, value: str) -> Any:
    requirement = {"key": names.ZONE, "operator": "In", "values": [value]}
    return consolidating_pool(name, requirements=[requirement])


def max_unavailable_pdb(value: int | str) -> Any:
    return pdb(min_available=None, max_unavailable=value)


def pod_with_grace(seconds: int) -> Any:
    return pod("web-1", "a", spec={"terminationGracePeriodSeconds": seconds})


def node_with_period(period: str) -> Any:
    obj, claim = node("a")
    return obj, replace_fields(claim, spec__termination_grace_period=period)


def repairing_pool(*budgets: Any) -> Any:
    rules = '[{"type": "Ready", "status": "False", "for": "30m"}]'
    pool = budgeted_node_pool(ALWAYS | {"reasons": FROZEN["reasons"]}, *budgets)
    return replace_fields(pool, metadata__annotations={names.REPAIR: rules})


def judged_rollout(result: HealthResult) -> Any:
    pool = consolidating_pool()
    return pool, replace_fields(
        SUCCEEDED_COMMAND,
        spec__revisions={pool.name: get_revision(make_context(pool).view, pool)},
        status__health={pool.name: Health(result)},
    )


WINDOW = {"nodes": "0", "schedule": "0 9 * * *", "duration": "8h"}
ALWAYS = {"nodes": "10%"}
FROZEN = WINDOW | {"reasons": ["Empty", "Drifted", "Underutilized"]}


def closed_window_node_pool(duration: str, ttl_s: int | None = None) -> Any:
    window = WINDOW | {"schedule": "@daily", "duration": duration}
    return with_budgets(consolidating_pool(ttlSecondsUntilExpired=ttl_s), window, ALWAYS)


def cpu_limited_node_pool(limit: str, **overrides: Any) -> Any:
    return consolidating_pool(limits={"resources": {"cpu": limit}}, **overrides)


def expiring_node_pool(seconds: int) -> Any:
    return consolidating_pool(ttlSecondsUntilExpired=seconds)


def agent_node(period_s: int = 70, **overrides: Any) -> Any:
    return node(
        "a",
        annotations=explain_shutdown.node_with_agent(period_s, **overrides)["metadata"][
            "annotations"
        ],
    )


def terminating_claim(age_s: float) -> Any:
    conditions = (condition("InstanceTerminating", since=at(-age_s)),)
    return node_claim("m-old", deleted_at=at(-age_s), conditions=conditions)


def unmanaged_node(ready: str, *taints: Taint) -> Any:
    bare = msgspec.convert({"metadata": {"name": "a"}}, kinds.NODES.type)
    return replace_fields(
        bare, status__conditions=(condition("Ready", ready),), spec__taints=taints
    )


def shutdown_tainted_node(ago_s: int, ready: str = "True") -> Any:
    shutdown = Condition(
        type=node_patches.CONDITION, status="True", last_transition_time=at(-ago_s)
    )
    tainted = unmanaged_node(ready, node_patches.TAINT)
    return replace_fields(tainted, status__conditions=(*tainted.status.conditions, shutdown))


def failed_pods(count: int, message: str = TERMINATED_MESSAGE) -> Any:
    pods = (pod(f"web-{n}", "a") for n in range(count))
    return tuple(
        replace_fields(failed_pod, status__phase="Failed", status__message=message)
        for failed_pod in pods
    )


def database_with_plugin(plugin_priority: int) -> Any:
    bodies = (
        explain_shutdown.DB,
        explain_shutdown.csi_plugin_pod(plugin_priority),
        *explain_shutdown.STORAGE,
    )
    return tuple(
        msgspec.convert(without_nulls(body), kinds.KINDS[body["kind"]].type) for body in bodies
    )


OVERDUE = replace_fields(WEB, metadata__deletion_timestamp=at(-10))
SLOW_REPLACEMENT = replace_fields(
    SUCCEEDED_COMMAND, spec__replacements=(ReplacementSpec("new"),), status__started_at=at(-3000)
)
DEADLINE = node("a", annotations={names.DRAIN_DEADLINE: "5m"})
ZONAL: tuple[Any, ...] = (*node("a"), *node("b", labels={names.ZONE: "test-zone-2"}))
ZONAL += tuple(pod(f"web-{on}", on, spec=anti_affinity(names.ZONE)) for on in "ab")


def protected_for(value):
    return replace_fields(WEB, metadata__annotations={"karpenter.sh/do-not-disrupt": value})


CASES: list[tuple[str, Any, Any, Any]] = [
    ("pdb-never-allows", two_replicas(), max_unavailable_pdb(0), max_unavailable_pdb(1)),
    ("pdb-never-allows", two_replicas(), max_unavailable_pdb("0%"), max_unavailable_pdb("1%")),
    ("pdb-never-allows", two_replicas(), pdb(min_available=2), pdb(min_available=1)),
    ("pdb-never-allows", two_replicas(), pdb(min_available="51%"), pdb(min_available="50%")),
    ("pdb-single-replica", (*NODE_A, WEB), pdb(), max_unavailable_pdb(1)),
    ("pdb-overlap", (*two_replicas(), pdb()), pdb("other"), ()),
    ("pdb-invalid", two_replicas(), max_unavailable_pdb("some"), max_unavailable_pdb(1)),
    ("pdb-selects-nothing", two_replicas(), pdb(selector={"app": "wbe"}), pdb()),
    ("do-not-disrupt-invalid", NODE_A, protected_for("1d"), protected_for("24h")),
    ("do-not-disrupt-invalid", NODE_A, protected_for("True"), protected_for("false")),
    ("pod-without-owner", NODE_A, pod("web-1", "a", owners=[]), WEB),
    (
        "pod-tolerates-cordon",
        (),
        two_replicas(spec={"tolerations": [{"operator": "Exists"}]}),
        two_replicas(),
    ),
    ("grace-exceeds-deadline", DEADLINE, pod_with_grace(301), pod_with_grace(300)),
    ("grace-exceeds-deadline", node_with_period("10m"), pod_with_grace(301), pod_with_grace(300)),
    ("grace-exceeds-deadline", pod_with_grace(121), node("a", kind=names.SPOT), NODE_A),
    (
        "do-not-evict-everywhere",
        (),
        two_replicas(annotations={names.DO_NOT_EVICT: "true"}),
        two_replicas(**TIMED_PROTECTION),
    ),
    ("pod-immovable", (), two_replicas(spec=SSD_SELECTOR), two_replicas()),
    (
        "pod-immovable",
        ZONAL,
        zonal_node_pool("default", "test-zone-1"),
        consolidating_pool(),
    ),
    (
        "one-pod-per-node",
        (),
        two_replicas(spec=anti_affinity(names.HOSTNAME)),
        two_replicas(spec=anti_affinity(names.HOSTNAME, "x")),
    ),
    ("daemonset-does-not-fit", (*node("a", SMALL), WEB), daemon_set("1500m"), daemon_set("500m")),
    ("daemonset-does-not-fit", (), daemon_set("40"), daemon_set("20")),
    (
        "provisioner-unusable",
        (),
        consolidating_pool(weight=500),
        consolidating_pool(weight=50),
    ),
    (
        "provisioner-unusable",
        (),
        zonal_node_pool("x", "mars"),
        zonal_node_pool("x", "test-zone-1"),
    ),
    ("provisioner-annotation", (), annotated_node_pool("unmoor.dev/pausd", "true"), ()),
    (
        "provisioner-overlap",
        zonal_node_pool("x", "test-zone-1"),
        consolidating_pool(),
        zonal_node_pool("y", "test-zone-2"),
    ),
    (
        "provisioner-shadowed",
        consolidating_pool("x"),
        consolidating_pool(weight=9),
        cpu_limited_node_pool("99", weight=9),
    ),
    ("limit-reached", NODE_A, cpu_limited_node_pool("33"), cpu_limited_node_pool("34")),
    (
        "node-budget-never-allows",
        NODE_A,
        closed_window_node_pool("24h"),
        closed_window_node_pool("23h"),
    ),
    ("repair-ignores-budget", NODE_A, repairing_pool(FROZEN), budgeted_node_pool(FROZEN, ALWAYS)),
    ("repair-ignores-budget", NODE_A, repairing_pool(FROZEN), repairing_pool(WINDOW)),
    (
        "repair-ignores-budget",
        NODE_A,
        repairing_pool(FROZEN),
        repairing_pool(FROZEN, {"nodes": "1", "reasons": ["Unhealthy"]}),
    ),
    ("node-budget-gap", NODE_A, budgeted_node_pool(WINDOW), budgeted_node_pool(WINDOW, ALWAYS)),
    (
        "node-budget-gap",
        NODE_A,
        budgeted_node_pool(WINDOW, ALWAYS | {"reasons": ["Empty"]}),
        budgeted_node_pool(WINDOW | {"nodes": "1", "duration": "24h"}),
    ),
    (
        "node-budget-spent",
        (*NODE_A, *node("b", is_ready=False)),
        budgeted_node_pool({"nodes": "1"}),
        budgeted_node_pool({"nodes": "2"}),
    ),
    ("node-not-initialized", (), node("a", labels={names.INITIALIZED: ""}), node("a")),
    ("expiry-too-short", two_replicas(), expiring_node_pool(200), expiring_node_pool(220)),
    ("expiry-too-short", (*two_replicas(), expiring_node_pool(3600)), SLOW_REPLACEMENT, ()),
    (
        "expiry-too-short",
        two_replicas(),
        closed_window_node_pool("23h", 3600),
        closed_window_node_pool("1h", 3600),
    ),
    (
        "rollout-halted",
        (),
        judged_rollout(HealthResult.POD_NOT_READY),
        judged_rollout(HealthResult.HEALTHY),
    ),
    (
        "window-too-short",
        two_replicas(),
        windowed_node_pool("22:03"),
        windowed_node_pool("22:04"),
    ),
    (
        "window-ignores-dst",
        NODE_A,
        windowed_pod("web-1", "20:00", zone="est"),
        windowed_pod("web-1", "20:00", zone="America/New_York"),
    ),
    ("window-invalid", NODE_A, windowed_pod("web-1", "25:00"), windowed_pod("web-1", "23:00")),
    (
        "windows-never-overlap",
        (*NODE_A, windowed_pod("web-1", "20:00", "21:00")),
        windowed_pod("api-1", "20:56"),
        windowed_pod("api-1", "20:55"),
    ),
    ("rollout-outlasts-expiry", two_replicas(), paced_node_pool("24h"), paced_node_pool("23h")),
    (
        "topology-key-missing",
        two_replicas(),
        annotated_node_pool(names.ROLLOUT_TOPOLOGY_KEY, "topology.kubernetes.io/zones"),
        annotated_node_pool(names.ROLLOUT_TOPOLOGY_KEY, "Zone"),
    ),
    (
        "gang-spans-domains",
        (annotated_node_pool(names.ROLLOUT_TOPOLOGY_KEY, "zone"), *gang_member("a", "1")),
        gang_member("b", "2"),
        gang_member("b", "1"),
    ),
    ("shutdown-exceeds-limit", (), agent_node(limit_s=69), agent_node(limit_s=70)),
    ("shutdown-agent-failed", (), agent_node(error="no bus"), agent_node()),
    ("shutdown-cuts-off", agent_node(), pod_with_grace(61), pod_with_grace(60)),
    ("shutdown-cuts-off", pod_with_grace(30), agent_node(10), agent_node(30)),
    (
        "shutdown-csi-order",
        agent_node(),
        database_with_plugin(1000),
        database_with_plugin(2_000_000_000),
    ),
    (
        "pdb-topology-deadlock",
        (*NODE_A, *(pod(f"web-{n}", "a", spec=self_affinity()) for n in range(2))),
        allowing_pdb(1),
        allowing_pdb(2),
    ),
    (
        "eviction-loses-work",
        NODE_A,
        replace_fields(pod("web-1", "a"), spec__restart_policy="Never"),
        pod("web-1", "a"),
    ),
    (
        "restart-cost-invalid",
        NODE_A,
        replace_fields(pod("web-1", "a"), metadata__annotations={names.RESTART_COST: "$2"}),
        replace_fields(pod("web-1", "a"), metadata__annotations={names.RESTART_COST: "2"}),
    ),
    ("replicas-on-one-node", (*NODE_A, *node("b")), ready_replicas("aa"), ready_replicas("ab")),
    (
        "replicas-in-one-zone",
        (*NODE_A, *node("b"), *node("c", labels={names.ZONE: "test-zone-2"})),
        ready_replicas("ab"),
        ready_replicas("ac"),
    ),
    ("eviction-fails-job", NODE_A, job_with_pod(0), job_with_pod(1)),
    (
        "scheduler-not-simulated",
        NODE_A,
        replace_fields(pod("web-1", "a"), spec__scheduler_name="volcano"),
        replace_fields(pod("web-1", "a"), spec__scheduler_name="default-scheduler"),
    ),
    ("shutdown-pods-left", NODE_A, failed_pods(6), failed_pods(5)),
    ("shutdown-pods-left", NODE_A, failed_pods(6), failed_pods(6, "out of memory")),
    ("shutdown-marks-left", (), shutdown_tainted_node(1000), shutdown_tainted_node(800)),
    ("shutdown-marks-left", (), shutdown_tainted_node(1000), shutdown_tainted_node(1000, "False")),
    ("ready-but-out-of-service", (), unmanaged_node("True", TAINT), unmanaged_node("True")),
    ("pods-stuck-on-lost-node", OVERDUE, unmanaged_node("Unknown"), unmanaged_node("False")),
    ("node-out-of-service", OVERDUE, unmanaged_node("Unknown", TAINT), unmanaged_node("False")),
    ("instance-stuck-terminating", WEB, terminating_claim(1300), terminating_claim(100)),
    ("node-lost", WEB, unmanaged_node("Unknown"), unmanaged_node("False")),
]


@pytest.mark.parametrize(("rule", "common", "bad", "good"), CASES)
def test_rule_reports_only_its_own_problem(rule: str, common: Any, bad: Any, good: Any) -> None:
    assert [finding.rule for finding in run_check(common, bad)] == [rule]
    assert run_check(common, good) == ()


def test_every_rule_is_tested() -> None:
    # These need settings, facts or manifests, and are tested with them.
    elsewhere = {"manifest-invalid", "value-unknown", "window-misses-expiry", "alert-query-holds"}
    elsewhere |= {"repair-blocked", "repair-condition-missing", "commitment-overpriced"}
    elsewhere |= {"paused", "ranking-overrides", "soft-taints-left", "expires-unreplaced"}
    elsewhere |= {
        "zone-down",
        "pods-cannot-start",
        "node-cannot-start-pods",
        "node-cannot-attach-volumes",
        "start-exceeds-timeout",
    }
    elsewhere |= {"capacity-block-ends", "task-outlasts-lead-time", "controller-too-old"}
    elsewhere |= {"template-decides-size", "instance-types-unknown"}
    elsewhere |= {"pdb-on-leader", "surge-abandoned", "surge-impossible", "surge-would-help"}
    elsewhere |= {"repair-rule-matches-all", "protection-ignored", "key-ignored", "pause-invalid"}
    elsewhere |= {*applications.TEXTS, "adopt-write-denied", "surge-would-pass-pdb"}
    elsewhere |= {"setting-invalid", "settings-ignored", "surge-would-keep-replicas"}
    elsewhere |= {"surge-skews-spread", "rollout-order-invalid"}
    elsewhere |= {"local-volume-keeps-node", "local-volume-deadline", "local-volume-expires"}
    elsewhere |= {
        "commitments-invalid",
        "commitment-ignored",
        "commitment-unused",
        "commitment-note",
    }

    assert {rule for rule, *_ in (*CASES, *ADOPTION_CASES)} == set(RULES) - elsewhere


def test_finding_includes_object_cause_cost_and_fix() -> None:
    [finding] = run_check(two_replicas(), pdb(min_available="100%"))

    assert (finding.object, finding.nodes, finding.nodes_cost_per_hour) == (
        "pdb/shop/web",
        ("a", "b"),
        3.2,
    )
    assert finding.why == "minAvailable is 100%, so it needs 2 of 2 pods"
    assert "2,336 USD a month" in finding.cost
    assert "lower minAvailable" in finding.fix


def test_explanation_of_a_pod_says_that_its_job_would_fail() -> None:
    job, job_pod = job_with_pod(0)
    ctx = make_context(NODE_A, job, job_pod)

    because = explain_pod(ctx.view, ctx.moment, job_pod).because

    assert any("an eviction fails Job shop/run" in gate.message for gate in because)


@pytest.mark.parametrize("is_managed", [True, False])
def test_one_pod_per_node_counts_only_managed_nodes(is_managed):
    term = {"topologyKey": names.HOSTNAME, "labelSelector": {}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    items = [v1_dumps.node_pool()]
    for name in "ab":
        items += v1_dumps.member(name) if is_managed else [kubectl_dumps.node(name)]
        items.append(kubectl_dumps.pod("karpenter", name, affinity=affinity))
        items[-1]["metadata"] |= {"name": name, "uid": name}

    assert ("one-pod-per-node" in v1_dumps.read_report(items, "check")) is is_managed
