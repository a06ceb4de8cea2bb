"""Every rule at every stage in every mode.

The outcomes are written by hand, and are read from the effects of a real step. "stop" means that
the node is not chosen, or is released. The controller has five stages: proposal, pending,
launching, drain start and eviction. Direct ``apply`` runs a saved plan and launches nothing, so it
has three: before the cordon, drain start and eviction.
"""

from typing import NamedTuple

import msgspec
import pytest

from tests.support import builders
from tests.support.builders import at, replace_fields
from tests.support.policy.hold_stages import DIRECT_STAGES, READY, STAGES, StagedCluster, moved
from tests.support.policy.priced_cluster import pod
from tests.support.policy.rollout_controls import BY_ZONE, command, window
from unmoor.model import names
from unmoor.model.config.settings import CONFIG_MAP_NAME
from unmoor.model.disruption import (
    NO_SWITCHOVER,
    ExclusionReason,
    Health,
    HealthResult,
    NodeExclusion,
)
from unmoor.model.disruption import DisruptionPhase as Phase
from unmoor.model.karpenter.api import Origin
from unmoor.model.moment import rfc3339
from unmoor.policy.drift import rollout
from unmoor.policy.health.alerts import AlertStatus
from unmoor.policy.holds import table
from unmoor.policy.modes.karpenter_lease import LEASE_NAME

PROTECTED, PAUSED = {names.DO_NOT_DISRUPT: "true"}, {names.PAUSED: "true"}
CLOSED = window("01:00", "02:00")
ALWAYS = "stop stop stop stop stop | stop stop stop"
UNTIL_DRAIN = "stop stop stop go go | stop stop go"
UNTIL_EVICTION = "stop stop stop stop go | stop stop go"
NEVER = "go go go go go | go go go"
CASES = []


class Case(NamedTuple):
    rule: str
    text: str
    outcomes: str
    cause: object
    method: str
    only_beside: bool


def case(rule, text, outcomes, method="consolidation", *, only_beside=False):
    """Register a function that causes a hold. ``text`` is a part of the hold's message."""

    def register(cause):
        CASES.append(Case(rule, text, outcomes, cause, method, only_beside))
        return cause

    return register


def other_command(ended_s=None, **fields):
    """Return a command that is older than the one under test, and is settling if it still runs."""
    fields = ({} if ended_s else {"phase": Phase.WORKLOAD_RECOVERY, "phase_since": at(-5)}) | fields
    built = command(ended_s, **{"method": "consolidation", "name": "other"} | fields)
    return replace_fields(built, metadata__creation_timestamp=at(-300))


def lose(c, *workloads, ended_s=None, **fields):
    """Add workloads that have no pod since another command has evicted it."""
    for name in workloads:
        c.put("ReplicaSet", name, "shop", spec={"replicas": 1})
    c.add(other_command(ended_s, moved=tuple(map(moved, workloads)), **fields))


def fail_nodes(c, count, zone, since_s):
    for name in (f"down-{number}" for number in range(count)):
        c.add_node(name, labels={names.ZONE: zone}, annotations=PROTECTED)
        c.patch(
            "Node",
            name,
            status={"conditions": [builders.condition("Ready", "Unknown", since=at(since_s))]},
        )


def record_alert(c, **status):
    c.set("unmoor.alertQuery", "ALERTS")
    c.annotate(
        "ConfigMap", CONFIG_MAP_NAME, {names.ALERT_STATUS: AlertStatus("ALERTS", **status).encode()}
    )


@case("", "", NEVER)
@case("", "", NEVER, "drift")
@case("", "", NEVER, "repair")
def nothing(c):
    pass


@case("command-order", "", "stop go go go go | stop stop go")
def another_command_at_the_limit(c):
    c.set("unmoor.maxConcurrentCommands", "1")
    c.add(other_command())


@case("apply-only", "unmoor.applyOnly", "stop go go go go | go go go")
def apply_only(c):
    c.set("unmoor.applyOnly", "true")


@case("quiet-after-start", "unmoor.startupDelay", "stop go go go go | go go go")
def just_started(c):
    c.set("unmoor.startupDelay", "1h")


@case("invalid-settings", "did you mean unmoor.paused?", "stop stop go go go | stop stop go")
def misspelt_pause(c):
    c.set("unmoor.pause", "true")


@case("invalid-settings", "is 'ten': invalid value", "stop stop go go go | stop stop go", "repair")
def invalid_limit(c):
    c.set("unmoor.maxDisruptedNodes", "ten")


@case("invalid-settings", "", NEVER)
def keys_of_karpenter(c):
    c.set("aws.nodeNameConvention", "ip-name")
    c.set("batchIdleDuration", "500ms")


@case("nodes-not-ready", "unmoor.maxNotReadyRatio", UNTIL_EVICTION)
def many_nodes_not_ready(c):
    fail_nodes(c, 4, "test-zone-1", -20_000)


@case("moved-pods-pending", "is unschedulable", "stop go go go go | stop stop go")
def two_workloads_unschedulable(c, workloads=("api", "db")):
    lose(c, *workloads, ended_s=-100)
    for name in workloads:
        c.add(
            replace_fields(pod(f"{name}-1", "", cpu="999"), metadata__creation_timestamp=at(-200))
        )


@case("moved-pods-pending", "", NEVER)
def one_workload_unschedulable(c):
    two_workloads_unschedulable(c, ["api"])


@case("workloads-not-recovered", "have not recovered", UNTIL_DRAIN)
@case("workloads-not-recovered", "", NEVER, "repair")
def two_workloads_lost(c):
    lose(c, "api", "db", ended_s=-100, message="stopped waiting")


@case("workloads-not-recovered", "", NEVER)
def two_revisions_of_one_deployment_lost(c):
    two_workloads_lost(c)
    for name in ("api", "db"):
        c.patch(
            "ReplicaSet", name, metadata={"ownerReferences": [builders.owner("Deployment", "app")]}
        )


@case("alert-query", "returns DiskFull", UNTIL_EVICTION)
@case("alert-query", "", NEVER, "repair")
def alert_fires(c):
    record_alert(c, series=("DiskFull",))


@case("alert-query", "cannot be answered", "stop wait wait wait go | stop stop go")
def alert_unanswered(c):
    record_alert(c, error="timeout")


@case("karpenter-down", "Lease", ALWAYS, only_beside=True)
def karpenter_down(c):
    c.patch("Lease", LEASE_NAME, spec={"renewTime": at(-3600)})


@case("karpenter-down", "Lease", "stop wait wait wait wait |", only_beside=True)
def karpenter_restarts(c):
    c.patch("Lease", LEASE_NAME, spec={"renewTime": at(-20)})


@case("do-not-disrupt", names.DO_NOT_DISRUPT, ALWAYS)
def node_protected(c):
    c.annotate("Node", "a", PROTECTED)


@case("labels", "required label", UNTIL_DRAIN)
def label_missing(c):
    c.patch("Node", "a", metadata={"labels": {names.ZONE: None}})
    c.patch("NodeClaim", "m-a", origin=Origin.PROVISIONER)


@case("pause", "the cluster is paused", ALWAYS)
def cluster_paused(c):
    c.set("unmoor.paused", "true")


@case("pause", "default is paused", ALWAYS)
def pool_paused(c):
    c.annotate("NodePool", "default", PAUSED)


@case("pause", "node a is paused", ALWAYS)
def node_paused(c):
    c.annotate("Node", "a", PAUSED)


@case("invalid-pool", "is invalid", UNTIL_DRAIN)
def pool_invalid(c):
    c.patch("NodePool", "default", spec={"weight": 1000})


@case("shutdown", "shutting down", UNTIL_DRAIN)
def shutting_down(c):
    c.taint({"key": names.SHUTTING_DOWN, "effect": "NoSchedule"})


@case("zonal-shift", "zonal shift", ALWAYS)
def zone_shifted(c):
    c.taint({"key": names.ZONAL_SHIFT, "effect": "NoSchedule"})


@case("nomination", "nominated", UNTIL_DRAIN)
def pod_nominated(c):
    c.add(pod("api-1", "", status={"nominatedNodeName": "a"}))


@case("node-backoff", "untainted or uncordoned", UNTIL_DRAIN)
def uncordoned_before(c):
    excluded = {"a": NodeExclusion(ExclusionReason.UNCORDONED)}
    c.add(builders.disruption(phase=Phase.CANCELLED, finished_at=at(-100), excluded=excluded))


@case("unreadable-pods", "api-1", UNTIL_DRAIN)
def pod_unreadable(c):
    c.put("Pod", "api-1", "shop", spec={"nodeName": "a", "containers": 7})


@case("pdbs", "shop/web", "stop stop wait go go | stop stop go")
def pdb_exhausted(c):
    """The drain sends the eviction, which the API server refuses."""
    c.add(builders.pdb())


@case("pdbs", "2 PDBs", UNTIL_DRAIN)
def two_pdbs(c):
    c.add(builders.pdb(allowed=1), builders.pdb("second", allowed=1))


@case("switchover", "shop/db-1", "go go go go wait | stop stop go", "drift")
@case("pdbs", "", "stop stop wait go go | stop stop go")
def leader(c, requested_s=-10):
    """The saved plan of direct ``apply`` does not know the database."""
    c.patch("Node", "a", spec={"unschedulable": True})
    c.annotate("Node", "a", {names.SWITCHOVER_SINCE: rfc3339(at(requested_s))})
    owners = [msgspec.to_builtins(builders.owner("Cluster", "db"))]
    for name, node, role in (("db-1", "a", "primary"), ("db-2", "b", "replica")):
        c.add(pod(name, node, "100m", status=READY, owners=owners, labels={"role": role}))
    c.add(builders.pdb(selector={"role": "primary"}))


@case("switchover", "shop/db-1", "go go go stop stop | stop stop go", "drift")
def switchover_overdue(c):
    leader(c, requested_s=-301)


@case("switchover", "shop/db-1", "stop wait go go wait | stop stop go", "drift")
def switchover_missed_before(c, requested_s=-10):
    leader(c, requested_s)
    excluded = {"a": NodeExclusion(ExclusionReason.INELIGIBLE)}
    failed = builders.disruption("other", phase=Phase.CANCELLED, finished_at=at(-100))
    c.add(replace_fields(failed, status__excluded=excluded, status__cause=NO_SWITCHOVER))


@case("switchover", "shop/db-1", "stop stop go go wait | stop stop go", "drift")
def switchover_retry_overdue(c):
    switchover_missed_before(c, requested_s=-121)


@case("pod-annotations", names.DO_NOT_DISRUPT, ALWAYS)
def pod_protected(c):
    c.annotate("Pod", "web-1", PROTECTED)


@case("other-scheduler", "volcano", UNTIL_DRAIN)
def other_scheduler(c):
    c.patch("Pod", "web-1", spec={"schedulerName": "volcano"})


@case("surge", names.SURGE, "stop stop wait stop stop | stop stop wait")
def surge_impossible(c):
    c.put("Deployment", "web", "shop", spec={"replicas": 1})
    c.patch(
        "ReplicaSet", "web", metadata={"ownerReferences": [builders.owner("Deployment", "web")]}
    )
    c.patch("Pod", "web-1", metadata={"labels": {"pod-template-hash": "1"}})
    c.annotate("Pod", "web-1", {names.SURGE: "perhaps"})


@case("failed-surge", "", "stop stop stop go wait | stop stop wait")
def surge_failed_on_another_node(c):
    surge_impossible(c)
    c.annotate("Pod", "web-1", {names.SURGE: "true"})
    failure = NodeExclusion(ExclusionReason.SURGE_FAILED, "lock", (builders.REPLICA_SET.uid,))
    c.add(other_command(-5, phase=Phase.CANCELLED, excluded={"b": failure}))


@case("replicas", "replica", "stop stop wait go wait | stop stop wait")
def last_replica(c):
    c.patch("ReplicaSet", "web", spec={"replicas": 2})


@case("running-work", "keeps the node", UNTIL_DRAIN)
def pod_runs_once(c):
    c.patch(
        "Pod",
        "web-1",
        spec={"restartPolicy": "Never"},
        metadata={"ownerReferences": [builders.owner("Workflow", "web")]},
    )


@case("overdue", "resourceClaims", UNTIL_DRAIN)
def wait_is_over(c):
    c.annotate("Node", "a", {names.WAITING_SINCE: rfc3339(at(-400_000))})
    c.patch(
        "Pod", "web-1", spec={"resourceClaims": [{"name": "gpu", "resourceClaimName": "missing"}]}
    )


@case("local-data", "local volume", ALWAYS, "repair")
def local_volume(c):
    term = {"matchExpressions": [{"key": names.HOSTNAME, "operator": "In", "values": ["a"]}]}
    affinity = {"required": {"nodeSelectorTerms": [term]}}
    c.put("PersistentVolume", "disk", spec={"local": {"path": "/data"}, "nodeAffinity": affinity})
    c.put("PersistentVolumeClaim", "data", "shop", spec={"volumeName": "disk"})
    c.patch(
        "Pod",
        "web-1",
        spec={"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]},
    )


@case("repair", "are unhealthy", UNTIL_DRAIN, "repair")
def many_nodes_unhealthy(c):
    c.annotate("NodePool", "default", {names.REPAIR: "[{type: Ready, status: Unknown, for: 30m}]"})
    fail_nodes(c, 2, "test-zone-1", -20_000)


@case("drift", "unmoor.maxDriftedRatio", "stop go go go go | go go go", "drift")
def too_many_drifted(c):
    c.set("unmoor.maxDriftedRatio", "0.1")


@case("rollout-order", "rolls after", UNTIL_DRAIN, "drift")
def earlier_pool_has_drifted(c):
    c.add_pool("system")
    c.add_node("s", node_pool="system", annotations=PROTECTED)
    c.drift("s")
    c.annotate("NodePool", "default", {names.ROLLOUT_AFTER: "system"})


@case("shared-halt", "stays at its canary", UNTIL_DRAIN, "drift")
def another_pool_halted_on_the_same_node_class(c):
    c.add_pool("system")
    c.patch("NodeClaim", "m-a", spec={"nodeClassRef": {"name": "previous"}})
    view = c.build_view()
    for name, result in (("default", HealthResult.HEALTHY), ("system", HealthResult.POD_NOT_READY)):
        canary = other_command(-10, name=f"canary-{name}", health={name: Health(result, "it is")})
        revisions = {name: rollout.get_revision(view, view.node_pool(name))}
        c.add(replace_fields(canary, spec__revisions=revisions))


@case("ownership", "", "stop stop stop stop stop | stop stop go")
def node_given_up(c):
    c.annotate("NodePool", "default", {names.ADOPTED: None})
    if c.mode != "beside":
        c.annotate("Node", "a", {names.MANAGED_BY: "another"})
        c.annotate("NodeClaim", "m-a", {names.MANAGED_BY: "another"})


@case("observe-mode", "", UNTIL_DRAIN)
def only_observed(c):
    c.set("unmoor.observe", "consolidation")


@case("zone-outage", "test-zone-2 is down", UNTIL_EVICTION)
def zone_down(c):
    fail_nodes(c, 2, "test-zone-2", -100)


@case("pod-windows", "window", ALWAYS)
def pod_window_closed(c):
    c.annotate("Namespace", "shop", CLOSED)


@case("pool-windows", "no maintenance window", UNTIL_DRAIN)
def pool_window_closed(c):
    c.annotate("NodePool", "default", window("13:00", "14:00"))


@case("pace", "pace", UNTIL_DRAIN)
def paced(c):
    c.annotate("NodePool", "default", {names.PACE: "1h"})
    c.add(other_command(-100))


@case("domain", "other", "stop stop stop go wait | stop stop go")
def another_zone_drains(c):
    c.annotate("NodePool", "default", BY_ZONE)
    lose(c, "api", zone="2")
    c.patch("Disruption", "other", metadata={"creationTimestamp": at(-30)})  # The older one waits.
    c.add(replace_fields(pod("api-1", "b"), metadata__creation_timestamp=at(-10)))


@case("rollout", "is halted", UNTIL_DRAIN)
def rollout_halted(c):
    view, health = c.build_view(), {"default": Health(HealthResult.NODE_NOT_READY, "it failed")}
    revisions = {"default": rollout.get_revision(view, view.node_pool("default"))}
    c.add(replace_fields(other_command(-10, health=health), spec__revisions=revisions))


@case("command-locks", "other", "stop stop go go go | stop stop go")
def another_command_moves_pods_to_it(c):
    c.add(replace_fields(other_command(), spec__moves={"node/a": ("shop/api-1",)}))
    c.add(pod("api-1", other_command().nodes[0].name))


@case("missing-pods", "other", "stop wait wait go go | stop stop go")
def pod_not_created(c):
    lose(c, "api")


@case("missing-pods", "other", "go go go go go | stop stop go")
def pod_not_created_in_another_pool(c):
    """Direct ``apply`` never runs beside a command."""
    lose(c, "api", node_pool="batch")


@case("missing-pods", "other", "stop wait wait go go | stop stop go")
def two_pods_not_created_in_another_pool(c):
    lose(c, "api", "db", node_pool="batch")


@case("missing-pods", "other", "go go go go go | stop stop go")
def surge_refused(c):
    lose(c, "api")
    parent = builders.owner("Deployment", "api")
    c.patch("ReplicaSet", "api", metadata={"ownerReferences": [parent]})
    owners = [msgspec.to_builtins(replace_fields(parent, controller=False))]
    c.add(pod("api-1", "b", status=READY, owners=owners, labels={names.SURGING: "true"}))


@case("budgets", "disruption budget 0", UNTIL_EVICTION)
def budget_of_zero(c):
    c.set_budget("0")


@case("budgets", "unmoor.maxDisruptedNodes", ALWAYS)
def node_recovered_at_the_limit(c):
    c.set("unmoor.maxDisruptedNodes", "0")
    c.patch("Node", "a", status={"conditions": [builders.condition("Ready", since=at(-10))]})


def test_every_rule_has_a_case_in_which_it_holds():
    covered = {case.rule for case in CASES if case.outcomes.startswith("stop")}

    assert covered == {rule.name for rule in table.RULES}


@pytest.mark.parametrize("mode", ["beside", "standalone", "direct"])
@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case.cause.__name__}-{case.method}")
def test_outcome_at_each_stage(case, mode):
    outcomes = NEVER if case.only_beside and mode != "beside" else case.outcomes
    expected, found = outcomes.split("|")[mode == "direct"].split(), []
    for stage in DIRECT_STAGES if mode == "direct" else STAGES:
        cluster = StagedCluster(mode, case.method)
        case.cause(cluster)
        found.append(cluster.run(stage))

    assert [outcome for outcome, _ in found] == expected, str(found)
    assert all(case.text in messages for outcome, messages in found if outcome != "go"), str(found)
    assert not any("the rule " in messages for _, messages in found), str(found)
