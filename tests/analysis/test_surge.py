"""Which pods can surge, and what ``plan``, ``check`` and ``sim replay`` say about them."""

import json

import pytest
from click.testing import CliRunner

from hack.data import sample_cluster
from tests.support.app import node_group_dumps as dumps
from tests.support.app import v1_dumps
from tests.support.app.kubectl_dumps import load_snapshot, propose
from tests.support.model.v1_manifests import node_pool
from unmoor.analysis.check.runner import run_checks
from unmoor.app.cli import main
from unmoor.drain.surges import surge_eligibility, surge_failure
from unmoor.model import kinds, names
from unmoor.model.state.snapshot import View
from unmoor.policy.context.candidate_cache import CandidateCache
from unmoor.sim import virtual_time
from unmoor.sim.apiserver.json_patch import merge
from unmoor.sim.replay.run import ReplayScenario, replay

SURGE = {names.SURGE: "true"}
LABELS = {"app": "web", names.POD_TEMPLATE_HASH: "1"}
BY_HASH = {"matchLabels": LABELS}


def build(resource, name, spec, **meta):
    metadata = {"name": name, "namespace": "default", "uid": f"{resource.kind}-{name}", **meta}
    head = {"apiVersion": resource.api_version, "kind": resource.kind}
    return head | {"metadata": metadata, "spec": spec}


def owned_by(owner):
    meta = owner["metadata"]
    reference = {key: owner[key] for key in ("apiVersion", "kind")}
    return [reference | {"name": meta["name"], "uid": meta["uid"], "controller": True}]


def cluster(annotations=SURGE, pod_spec=None, **spec):
    """Return one replica on node b, which fits on node a."""
    spec = {"replicas": 1, "selector": {"matchLabels": {"app": "web"}}, **spec}
    deployment = build(kinds.DEPLOYMENTS, "web", spec, annotations=annotations)
    meta = {"labels": LABELS, "ownerReferences": owned_by(deployment)}
    replica_set = build(kinds.REPLICA_SETS, "web-1", {"replicas": 1, "selector": BY_HASH}, **meta)
    pod = dumps.pod("web-0", "b", **pod_spec or {})
    pod["metadata"] |= {"labels": LABELS, "ownerReferences": owned_by(replica_set)}
    return [dumps.protected_node("a"), dumps.node("b"), deployment, replica_set, pod]


def strict_pdb(selector=None):
    spec = {"minAvailable": 1, "selector": selector or {"matchLabels": {"app": "web"}}}
    status = {"currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1, "disruptionsAllowed": 0}
    return build(kinds.PDBS, "web", spec) | {"status": status}


def with_claim(mode):
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
    claim = build(kinds.PVCS, "data", {"accessModes": [mode]})
    return [*cluster(pod_spec={"volumes": [volume]}), claim]


def decide(tmp_path, objects):
    view = dumps.load_snapshot(tmp_path, *objects).store
    return surge_eligibility.decide(view, view.get(kinds.PODS, "web-0", "default"))


def check(tmp_path, objects):
    snapshot = dumps.load_snapshot(tmp_path, *objects)
    findings = run_checks(snapshot.store, snapshot.moment)
    return {f.rule: f for f in findings if f.rule.startswith(("surge", "pdb"))}


@pytest.mark.parametrize("is_cordoned", [True, False])
def test_a_replica_on_a_deleted_node_counts_until_its_owner_drains_it(tmp_path, is_cordoned):
    _, foreign, deployment, *_ = objects = cluster()
    foreign["metadata"] |= {"deletionTimestamp": "2020-01-01T00:00:00Z", "finalizers": ["a.b/c"]}
    foreign["spec"]["unschedulable"] = is_cordoned
    old = dumps.pod("web-old", "a")
    owner = owned_by(deployment)[0] | {"controller": False}
    old["metadata"] |= {"labels": {names.SURGING: "command"}, "ownerReferences": [owner]}
    snapshot = dumps.load_snapshot(tmp_path, *objects, old)
    resources = (kinds.NODES, kinds.DEPLOYMENTS, kinds.REPLICA_SETS, kinds.PODS)
    # A report counts every node as managed, unlike the controller.
    view = View.from_objects(*(obj for kind in resources for obj in snapshot.store.sorted(kind)))

    failure = surge_failure.find_failure(
        view, view.get(kinds.PODS, "web-old", "default"), snapshot.moment
    )

    waiting = "pod web-0 is on node b, which must finish its drain first"
    assert failure == (waiting if is_cordoned else None)


def plan(tmp_path, objects, *options):
    path = dumps.write_dump(tmp_path, *objects)
    result = CliRunner().invoke(main, ["plan", "--from", str(path), "-o", "json", *options])
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


PEER = {"podSelector": {}, "ingress": [{"from": [{"podSelector": BY_HASH}]}]}
BY_APP = {"selector": {"matchLabels": {"app": "web"}}}
REFUSALS = [
    (cluster(strategy={"type": "Recreate"}), "Recreate"),
    (cluster(strategy={"rollingUpdate": {"maxSurge": "0%"}}), "maxSurge: 0"),
    (cluster(paused=True), "is paused"),
    (cluster(pod_spec={"tolerations": [{"operator": "Exists"}]}), "tolerates the cordon"),
    (with_claim("ReadWriteOnce"), "PersistentVolumeClaim data"),
    (with_claim("ReadWriteOncePod"), "PersistentVolumeClaim data"),
    (cluster(pod_spec={"resourceClaims": [{"name": "a", "resourceClaimName": "gpu"}]}), "gpu"),
    ([*cluster(), strict_pdb(BY_HASH)], "PDB default/web selects it"),
    ([*cluster(), build(kinds.SERVICES, "web", {"selector": LABELS})], "Service default/web"),
    ([*cluster(), build(kinds.NETWORK_POLICIES, "db", PEER)], "NetworkPolicy default/db"),
    ([*cluster(), build(kinds.DAEMON_SETS, "log", BY_APP)], "DaemonSet default/log selects it"),
    ([*cluster(), build(kinds.REPLICA_SETS, "old", BY_APP)], "ReplicaSet default/old selects it"),
]


@pytest.mark.parametrize(("objects", "cause"), REFUSALS)
def test_check_says_why_a_workload_cannot_surge(tmp_path, objects, cause):
    assert cause in check(tmp_path, objects)["surge-impossible"].why
    assert not decide(tmp_path, objects).keeps_node


@pytest.mark.parametrize(
    "objects",
    [
        with_claim("ReadWriteMany"),
        cluster(pod_spec={"volumes": [{"name": "tmp", "ephemeral": {}}]}),
        [*cluster(), build(kinds.SERVICES, "web", {"selector": {"app": "web"}})],
    ],
)
def test_shared_and_ephemeral_volumes_and_ordinary_services_are_no_obstacle(tmp_path, objects):
    assert decide(tmp_path, objects).obstacle is None


def test_a_replica_with_its_own_annotation_is_checked_separately(tmp_path):
    *objects, pod = cluster()
    own = {"name": "web-1", "uid": "web-1", "annotations": {names.SURGE: "yes"}}
    sibling = pod | {"metadata": pod["metadata"] | own}
    snapshot = dumps.load_snapshot(tmp_path, *objects, pod, sibling)
    cache = CandidateCache(snapshot.store, snapshot.moment)
    flagged = filter(cache.may_surge_keep_node, snapshot.store.sorted(kinds.PODS))

    assert [pod.name for pod in flagged] == ["web-1"]


def test_only_the_pods_of_a_deployment_surge(tmp_path):
    stateful = dumps.pod("db-0", "b", owner="StatefulSet")
    stateful["metadata"]["annotations"] = SURGE

    finding = check(tmp_path, [*cluster(), stateful])["surge-impossible"]

    assert "it belongs to StatefulSet default/db" in finding.why


def test_an_unfinished_rollout_keeps_the_node(tmp_path):
    objects = cluster()
    newer = build(
        kinds.REPLICA_SETS, "web-2", {"replicas": 1}, ownerReferences=owned_by(objects[2])
    )

    document = plan(tmp_path, [*objects, newer])

    assert document["commands"] == []
    assert any("undo its rollout" in blocker["remedy"] for blocker in document["blockers"])


def test_check_offers_a_surge_and_accepts_a_surging_workload(tmp_path):
    assert "default/web" in check(tmp_path, cluster({}))["surge-would-help"].why
    assert names.SURGE in check(tmp_path, [*cluster({}), strict_pdb()])["pdb-single-replica"].fix
    assert check(tmp_path, [*cluster(), strict_pdb()]) == {}
    assert check(tmp_path, cluster({names.SURGE: "false"})) == {}


def test_plan_prices_the_pdb_that_a_surge_would_pass(tmp_path):
    blockers = plan(tmp_path, [*cluster({}), strict_pdb()])["blockers"]
    [blocker] = (blocker for blocker in blockers if blocker["name"] == "default/web")
    [command] = plan(tmp_path, [*cluster(), strict_pdb()])["commands"]

    assert names.SURGE in blocker["remedy"]
    assert blocker["savingPerHour"] == command["savingPerHour"] > 0


@pytest.mark.parametrize("output", ["text", "html"])
@pytest.mark.parametrize("is_deleted", [False, True])
def test_plan_says_that_a_surge_passes_the_pdb_unless_the_node_is_deleted(output, is_deleted):
    options = ["-v", "-o", output, *["--delete=node/b"] * is_deleted]

    report = v1_dumps.read_report([*cluster(), strict_pdb()], "plan", *options)

    assert ("web: allows the eviction once the new pod is ready" in report) is not is_deleted
    assert ("web: 1 disruption needed, 0 allowed" in report) is is_deleted


def test_plan_names_the_outage_that_a_surge_would_remove(tmp_path):
    [exposed] = plan(tmp_path, cluster({}))["commands"]
    [surging] = plan(tmp_path, cluster({}), "--set", "settings.unmoor.surge=all")["commands"]

    assert names.SURGE in json.dumps(exposed["risks"])
    assert surging["risks"] == []
    text = CliRunner().invoke(
        main, ["plan", "--from", str(dumps.write_dump(tmp_path, *cluster({})))]
    )
    assert "To keep 1 of them running" in text.stdout


def test_plan_does_not_take_a_released_pod_for_a_bare_one(tmp_path):
    objects = cluster()
    owners = [owner | {"controller": False} for owner in owned_by(objects[2])]
    labels = {"app": "web", names.SURGING: "drain"}
    objects[-1]["metadata"] |= {"labels": labels, "ownerReferences": owners}

    [command] = plan(tmp_path, objects)["commands"]

    assert (command["nodes"], command["risks"]) == (["b"], [])


@pytest.mark.parametrize(("scope", "is_down"), [("annotated", True), ("all", False)])
def test_replay_reports_no_downtime_with_surges(tmp_path, scope, is_down):
    scenario = ReplayScenario(hours=0.05, churn=0, settings={"unmoor.surge": scope})

    report = virtual_time.run(replay(dumps.load_snapshot(tmp_path, *cluster({})), scenario))

    assert (report.removed_nodes, report.stats.evictions) == (("b",), 1)
    assert (report.stats.single_replica_downtime_seconds > 0) is is_down
    assert not report.crashes
    assert bool(report.violations) is is_down


def test_the_estimate_for_karpenter_passes_no_pdb_with_a_surge():
    nodes = [
        *v1_dumps.member("a", annotations={names.DO_NOT_DISRUPT: "true"}),
        *v1_dumps.member("b"),
    ]

    document = v1_dumps.plan([v1_dumps.node_pool(), *nodes, *cluster()[2:], strict_pdb()])

    assert document["after"]["nodes"] == 1
    assert document["karpenterEstimate"]["after"]["nodes"] == 2


def test_a_pod_without_the_hash_label_is_refused_for_that_reason(tmp_path):
    objects = cluster()
    objects[-1]["metadata"]["labels"] = {"app": "web"}

    assert "lacks the label pod-template-hash" in decide(tmp_path, objects).obstacle


@pytest.mark.parametrize(
    ("annotations", "values", "surges"),
    [
        ({}, "mode: beside", True),
        ({names.ADOPTED: "true"}, "mode: beside", False),
        ({names.ADOPTED: "true", names.SURGE_SINGLE_REPLICAS: " True"}, "mode: beside", True),
        ({names.SURGE_SINGLE_REPLICAS: "false"}, "mode: beside", False),
        ({names.SURGE_SINGLE_REPLICAS: "maybe"}, "mode: beside", False),
        ({}, "settings: {unmoor.surge: annotated}", False),
        ({}, "surge: {enabled: false}", False),
    ],
)
def test_a_plan_assumes_what_adopt_would_do(tmp_path, annotations, values, surges):
    objects, pool = cluster({}), merge(node_pool("web"), {"metadata": {"annotations": annotations}})
    for node in objects[:2]:
        node["metadata"]["labels"] |= {names.NODE_POOL: "web", **names.LIFECYCLE_LABELS}
        node["metadata"]["labels"][names.CAPACITY_TYPE] = names.ON_DEMAND
    (tmp_path / "values.yaml").write_text(f"{values}\n")

    document = plan(tmp_path, [pool, *objects], f"--from={tmp_path}/values.yaml")

    assert document["commands"]
    assert any(command["risks"] for command in document["commands"]) is not surges
    assert ("assumed to surge" in str(document["warnings"])) is (surges and not annotations)
    edited = plan(tmp_path, [pool, *objects], "--set=settings.unmoor.surge=annotated")
    assert "assumed to surge" not in str(edited["warnings"])


def test_the_deployments_of_the_sample_can_surge():
    args = ["check", "--from=-", "--mode=standalone", "--output=json"]
    result = CliRunner().invoke(main, args, sample_cluster.dump())

    findings = {finding["rule"]: finding for finding in json.loads(result.stdout)["findings"]}
    assert "to start the new pod first" in findings["pdb-single-replica"]["fix"]
    assert "deployment/shop/admin" in findings["surge-would-help"]["why"]


@pytest.mark.parametrize("subject", ["node/b", "pod/default/web-0"])
@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({}, "to start the new pod first"),
        ({"paused": True}, "Deployment default/web is paused"),
    ],
)
def test_explain_says_whether_a_surge_would_pass_a_pdb(subject, spec, expected):
    items = [*cluster({}, **spec), strict_pdb()]

    assert expected in v1_dumps.read_report(items, "explain", subject)


def test_check_reports_a_restart_cost_that_is_put_beside_the_surge_annotation(tmp_path):
    snapshot = dumps.load_snapshot(tmp_path, *cluster(SURGE | {names.RESTART_COST: "5"}))

    findings = {f.rule: f for f in run_checks(snapshot.store, snapshot.moment)}

    assert findings["restart-cost-invalid"].object == "deployment/default/web"
    assert "pod template" in findings["restart-cost-invalid"].fix


def test_check_takes_settings_like_the_other_reports(tmp_path):
    command = ["check", "--fail-on=never", "--from", str(dumps.write_dump(tmp_path, *cluster({})))]

    edited = CliRunner().invoke(main, [*command, "--set", "settings.unmoor.surge=all"])

    assert "surge-would-help" in CliRunner().invoke(main, command).stdout
    assert edited.exit_code == 0
    assert "surge-would-help" not in edited.stdout


def without_room(*conditions, annotations=SURGE, **claim_spec):
    """Return a replica that repels its replacement from the only zone of its pool."""
    term = {"topologyKey": names.ZONE, "labelSelector": {"matchLabels": {"app": "web"}}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    member = v1_dumps.member("b", *conditions, **claim_spec)
    zone = v1_dumps.requirement(names.ZONE, member[0]["metadata"]["labels"][names.ZONE])
    pool = v1_dumps.node_pool(requirements=[v1_dumps.ON_DEMAND, v1_dumps.SIZES, zone])
    return [pool, *member, *cluster(annotations, pod_spec={"affinity": affinity})[2:]]


def test_check_names_the_workload_whose_surge_has_no_room(tmp_path):
    finding = check(tmp_path, without_room())["surge-impossible"]

    assert finding.object == "deployment/default/web"
    assert "the surge has no room" in finding.why


@pytest.mark.parametrize(
    ("value", "pdbs", "is_replaced"),
    [("true", [], False), ("best-effort", [], True), ("best-effort", [strict_pdb()], False)],
)
def test_a_best_effort_surge_needs_room_only_to_pass_a_pdb(value, pdbs, is_replaced):
    objects = without_room("Drifted", annotations={names.SURGE: value})

    assert bool(v1_dumps.plan_commands([*objects, *pdbs])) is is_replaced


def test_plan_forces_the_drain_of_a_node_whose_surge_has_no_room():
    document = v1_dumps.plan(without_room("Drifted", terminationGracePeriod="10m"))

    assert document["commands"][0]["nodes"] == ["b"]
    assert "the surge has no room" in json.dumps(document["commands"][0]["risks"])


def test_a_replacement_leaves_its_zone_to_a_pod_that_waits_for_a_starting_node():
    spread = {"topologyKey": names.ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    pod_spec = {"topologySpreadConstraints": [spread | {"labelSelector": BY_HASH}]}
    *owners, running = cluster(pod_spec=pod_spec, replicas=2)[2:]
    unschedulable = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
    pending = merge(
        running, {"metadata": {"name": "web-1", "uid": "1"}, "spec": {"nodeName": None}}
    )
    pending["status"] = {"phase": "Pending", "conditions": [unschedulable]}
    in_b = {names.ZONE: "eu-west-1b"}
    tainted, _ = v1_dumps.member("c", labels=in_b)
    _, starting = v1_dumps.member("d", labels=in_b)
    tainted["spec"]["taints"] = [{"key": "dedicated", "effect": "NoSchedule"}]
    starting["status"] = {
        "providerID": "aws:///z/d",
        "allocatable": tainted["status"]["allocatable"],
        "conditions": starting["status"]["conditions"][:1],
    }
    zones = v1_dumps.requirement(names.ZONE, "eu-west-1a", "eu-west-1b")
    pool = v1_dumps.node_pool(requirements=[v1_dumps.ON_DEMAND, v1_dumps.SIZES, zones])
    nodes = [*v1_dumps.member("b", "Drifted"), tainted, starting]

    command = propose(load_snapshot(pool, *nodes, *owners, running, pending)).command

    (replacement,) = command.replacements
    assert replacement.requirements.get(names.ZONE).values == {"eu-west-1a"}


def test_explain_says_why_a_node_passes_a_pdb_that_allows_nothing():
    report = v1_dumps.read_report([*cluster(), strict_pdb()], "explain", "node/b", "-v")

    assert "default/web allows the eviction once the pod's replacement is ready" in report
