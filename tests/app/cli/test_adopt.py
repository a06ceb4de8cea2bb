"""``unmoor adopt`` and ``unmoor release`` against the embedded API server."""

import json
import re
from datetime import UTC, datetime, timedelta

import msgspec
import pytest
import yaml

from tests.support.app import kubectl_dumps
from tests.support.app.loopback_cluster import LoopbackCluster
from tests.support.builders import node_manifest
from tests.support.kube.fake_server import FakeServer, ManualClock, respond, status
from tests.support.model.v1_manifests import node_claim, node_pool
from unmoor.analysis.apply.next_action import ApplyMode
from unmoor.analysis.plan.schema import PlanDocument
from unmoor.app.adoption_check import read_facts
from unmoor.app.apply.cluster import TargetCluster
from unmoor.app.apply.runner import PlanRunner
from unmoor.model import handover, names
from unmoor.model.core.meta import Ref
from unmoor.model.gitops import LAST_APPLIED
from unmoor.model.handover import ZERO_BUDGET
from unmoor.model.moment import rfc3339_micro
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures
from unmoor.sim.apiserver.json_patch import merge
from unmoor.snapshot.loader import SnapshotOptions

AUTO_MODE = {"group": "eks.amazonaws.com", "kind": "NodeClass", "name": "default"}
MARK, PDB_MARK = names.SURGE_SINGLE_REPLICAS, names.SURGE_PASSES_PDBS
MARKS = {names.SURGE_BY_DEFAULT: "true"}
EMPTY_LIST = {"items": [], "metadata": {"resourceVersion": "1"}}
POOLS = (
    node_pool("web"),
    node_pool("batch", disruption={"budgets": [{"nodes": "0"}]}),
    node_pool("static", replicas=2),
    node_pool("system", template={"spec": node_claim(nodeClassRef=AUTO_MODE)["spec"]}),
)


async def create_pools(cluster, *pools):
    """Create the pools with the annotations that a running Karpenter would add."""
    hashes = {"metadata": {"annotations": dict.fromkeys(names.KARPENTER_POOL_HASHES, "1")}}
    for pool in pools:
        await cluster.api.create(Ref("NodePool", pool["metadata"]["name"]), merge(pool, hashes))


async def add_batch_pod(cluster, pool):
    """Add a node to the pool, with a pod of a scheduler that unmoor does not simulate."""
    labels = kubectl_dumps.POOL_LABELS | {names.NODE_POOL: pool}
    pod = kubectl_dumps.pod("job", "a", schedulerName="volcano")
    await cluster.api.create(Ref("Node", "a"), kubectl_dumps.node("a", labels))
    pod["metadata"]["namespace"] = "default"
    await cluster.api.create(Ref("Pod", "job", namespace="default"), pod)


async def get_pool(cluster, name):
    return await cluster.api.get(Ref("NodePool", name))


@pytest.fixture
async def cluster(tmp_path):
    created = LoopbackCluster(tmp_path, now=datetime(2026, 1, 1, tzinfo=UTC), tracks_managers=True)
    await create_pools(created, *POOLS)
    return created


async def add_observer_lease(cluster, spot_prices):
    """Add the Lease that an observer has left behind."""
    meta = {"name": names.OBSERVER_LEASE, "annotations": {names.SPOT_PRICES: spot_prices}}
    body = {"metadata": meta, "spec": {"renewTime": "2026-01-01T00:00:00.000000Z"}}
    await cluster.api.create(Ref("Lease", names.OBSERVER_LEASE, namespace="default"), body)


async def test_adopt_repeats_why_an_observer_had_no_real_spot_prices(cluster):
    await add_observer_lease(cluster, "estimated: the port is blocked")

    result = await cluster.run("adopt", "web")

    assert result.exit_code == 0
    assert "has only estimated spot prices (the port is blocked)" in result.stdout


async def test_adopt_and_release_show_the_change_and_can_be_repeated(cluster):
    await add_observer_lease(cluster, "real")
    before = await get_pool(cluster, "web")
    commands = ("adopt", "adopt", "release", "release")

    results = [await cluster.run(command, "nodepool/web") for command in commands]

    zero = 'budget {"nodes": "0", "reasons": ["Underutilized", "Empty", "Drifted"]}'
    assert "".join(result.stdout for result in results).splitlines() == [
        "nodepool/web adopted",
        "  + annotation unmoor.dev/adopted: true",
        "  + annotation unmoor.dev/surge-by-default: true",
        '    budget {"nodes": "10%"}',
        f"  + {zero}",
        "nodepool/web is already adopted",
        "nodepool/web released",
        "  - annotation unmoor.dev/adopted",
        "  - annotation unmoor.dev/surge-by-default",
        '    budget {"nodes": "10%"}',
        f"  - {zero}",
        "nodepool/web is not adopted",
    ]
    assert [result.exit_code for result in results] == [0] * 4
    assert (await get_pool(cluster, "web"))["spec"] == before["spec"]


async def add_single_replica(cluster, name, ready="True", pod_spec=None, **deployment_spec):
    """Add a Deployment whose pod is ready on a node of its own in the pool "web"."""
    pool_labels = kubectl_dumps.POOL_LABELS | {names.NODE_POOL: "web"}
    await cluster.api.create(Ref("Node", name), kubectl_dumps.node(name, pool_labels))
    labels, pod = {"app": name, names.POD_TEMPLATE_HASH: "1"}, kubectl_dumps.pod(name, name)
    template = {"metadata": {"labels": labels}, "spec": {"containers": pod["spec"]["containers"]}}
    spec = {"replicas": 1, "selector": {"matchLabels": labels}, "template": template}
    owners = []
    for kind, own_name, own_spec in (
        ("Deployment", name, spec | deployment_spec),
        ("ReplicaSet", f"{name}-1", spec),
        ("Pod", f"{name}-1-a", pod["spec"] | (pod_spec or {})),
    ):
        ref = Ref(kind, own_name, namespace="default")
        meta = {"name": own_name, "labels": labels, "ownerReferences": owners}
        created = await cluster.api.create(ref, {"metadata": meta, "spec": own_spec})
        owner = {"kind": kind, "name": own_name, "uid": created["metadata"]["uid"]}
        owners = [owner | {"apiVersion": "apps/v1", "controller": True}]
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": ready}]}
    await cluster.api.patch(ref, {"status": status}, subresource="status")


async def test_adopt_lists_single_replicas_that_are_not_ready_or_not_bound(cluster):
    unbound = {"nodeName": "", "nodeSelector": {names.NODE_POOL: "batch"}}
    await add_single_replica(cluster, "starting", "False")
    await add_single_replica(cluster, "pending", "False", unbound)
    await add_single_replica(cluster, "ledger", "False", strategy={"type": "Recreate"})

    result = await cluster.run("adopt", "web", "batch", "--dry-run", "-o", "json")

    listed = [pool["surging_deployments"] for pool in json.loads(result.stdout)["nodepools"]]
    assert listed == [["deployment/default/starting"], ["deployment/default/pending"]]


async def test_adopt_lists_the_deployments_that_will_surge_and_the_risks(cluster):
    await add_single_replica(cluster, "admin")
    await add_single_replica(cluster, "ledger", strategy={"type": "Recreate"})
    await add_single_replica(cluster, "checkout")
    await cluster.api.create(*fixtures.pdb("checkout", "default", "checkout", minAvailable=1))

    text = await cluster.run("adopt", "web", "--dry-run")
    declined = await cluster.run("adopt", "web", "--dry-run", "--no-surge")
    patch = await cluster.run("adopt", "web", "--print-patch")
    result = await cluster.run("adopt", "web", "batch", "-o", "json")

    assert "will surge:\n  deployment/default/admin, deployment/default/checkout\n" in text.stdout
    assert "HorizontalPodAutoscaler" in text.stdout
    assert "surge" not in declined.output
    assert yaml.safe_load(patch.stdout)["kind"] == "NodePool"
    listed = [pool["surging_deployments"] for pool in json.loads(result.stdout)["nodepools"]]
    assert listed == [["deployment/default/admin", "deployment/default/checkout"], []]


@pytest.mark.parametrize(
    ("annotations", "flags", "adopted", "released"),
    [
        ({}, [], MARKS, {}),
        ({}, ["--no-surge"], {}, {}),
        (MARKS, ["--no-surge"], {}, {}),
        ({MARK: "true", PDB_MARK: "true"}, ["--no-surge"], {}, {}),
        ({MARK: "false"}, [], {MARK: "false"}, {MARK: "false"}),
        ({PDB_MARK: "false"}, [], MARKS | {PDB_MARK: "false"}, {PDB_MARK: "false"}),
        ({names.ADOPTED: "true"}, [], {}, {}),
        ({names.ADOPTED: "true", MARK: "true"}, [], {MARK: "true"}, {}),
    ],
    ids=[
        "new",
        "declined",
        "left-over",
        "left-by-0.7",
        "set-by-the-user",
        "pdbs-kept",
        "repaired",
        "from-0.6",
    ],
)
async def test_only_a_new_adoption_turns_surges_on(cluster, annotations, flags, adopted, released):
    async def run(*args):
        assert (await cluster.run(*args)).exit_code == 0
        current = (await get_pool(cluster, "web"))["metadata"]["annotations"]
        return {key: value for key, value in current.items() if key in handover.SURGE_MARKS}

    await cluster.api.patch(Ref("NodePool", "web"), {"metadata": {"annotations": annotations}})

    assert await run("adopt", "web", *flags) == await run("adopt", "web") == adopted
    assert await run("release", "web") == released


async def test_declining_surges_after_the_adoption_gives_the_command_for_it(cluster):
    await cluster.run("adopt", "web")

    result = await cluster.run("adopt", "web", "--no-surge")

    assert f"kubectl annotate nodepool/web {names.SURGE_BY_DEFAULT}-" in " ".join(
        result.stderr.split()
    )


@pytest.mark.parametrize("key", [names.DISRUPTED, names.MAKING_ROOM])
async def test_release_names_the_nodes_that_a_stopped_controller_left_tainted(cluster, key):
    taints = [{"key": key, "effect": "NoSchedule"}]
    for name, pool, spec in (("a", "web", taints), ("b", "web", []), ("c", "batch", taints)):
        node = node_manifest(name, {"labels": {names.NODE_POOL: pool}}, taints=spec)
        await cluster.api.create(Ref("Node", name), node)
    await cluster.run("adopt", "web")

    result = await cluster.run("release", "web")

    assert result.exit_code == 0
    assert f"{key} is still on a. " in result.stderr
    assert "`unmoor uninstall`" in result.stderr


async def test_release_ignores_the_taint_of_a_node_that_is_being_deleted(cluster):
    metadata = {"name": "a", "labels": {names.NODE_POOL: "web"}, "finalizers": ["example.com/a"]}
    spec = {"taints": [{"key": names.DISRUPTED, "effect": "NoSchedule"}]}
    await cluster.api.create(Ref("Node", "a"), {"metadata": metadata, "spec": spec})
    await cluster.api.delete(Ref("Node", "a"))
    await cluster.run("adopt", "web")

    result = await cluster.run("release", "web")

    assert result.exit_code == 0
    assert "is still on" not in result.stderr


async def test_release_removes_the_soft_taints_of_its_pool(cluster):
    keys = ("example.com/spare", names.LESS_PREFERRED, names.SOFT_TAINT)
    taints = [{"key": key, "value": "true", "effect": "PreferNoSchedule"} for key in keys]
    for name, pool in (("a", "web"), ("b", "batch")):
        metadata = {"name": name, "labels": {names.NODE_POOL: pool}}
        await cluster.api.create(
            Ref("Node", name), {"metadata": metadata, "spec": {"taints": taints}}
        )
    await cluster.run("adopt", "web")

    preview = await cluster.run("release", "web", "--dry-run")
    result = await cluster.run("release", "web")

    assert "would remove the soft taints of 1 node" in preview.stderr
    assert "removed the soft taints of 1 node" in result.stderr
    for name, kept in (("a", keys[:1]), ("b", keys)):
        node = await cluster.api.get(Ref("Node", name))
        assert tuple(t["key"] for t in node["spec"]["taints"] if t["key"] in keys) == kept


async def test_release_names_each_released_pod_of_the_pool(cluster):
    for node, pool in (("a", "web"), ("b", "batch")):
        metadata = {"name": node, "labels": {names.NODE_POOL: pool}}
        await cluster.api.create(Ref("Node", node), {"metadata": metadata})
    released = {names.SURGING: names.SURGED_BY_COMMAND}
    pods = {"one": ("a", released), "two": ("a", released), "owned": ("a", {})}
    for name, (node, labels) in (pods | {"elsewhere": ("b", released)}).items():
        spec = {"nodeName": node, "containers": [{"name": "main", "image": "app"}]}
        body = {"metadata": {"name": name, "labels": labels}, "spec": spec}
        await cluster.api.create(Ref("Pod", name, namespace="default"), body)
    await cluster.run("adopt", "web")

    result = await cluster.run("release", "web")

    assert re.findall(r"pod default/(\w+) is still released", result.stderr) == ["one", "two"]
    assert "start it again or run `unmoor uninstall`" in result.stderr


@pytest.mark.parametrize(
    ("lease", "age_s", "warns"),
    [("unmoor", 0, False), ("unmoor", 700, True), ("unmoor-observe", 0, True)],
)
async def test_adopt_warns_unless_a_controller_acts(cluster, lease, age_s, warns):
    renewed = rfc3339_micro(SystemClock().now().wall - timedelta(seconds=age_s))
    spec = {"holderIdentity": "pod-1", "renewTime": renewed, "leaseDurationSeconds": 600}
    ref = Ref("Lease", lease, namespace="default")
    await cluster.api.create(ref, {"metadata": {"name": lease}, "spec": spec})

    result = await cluster.run("adopt", "web", "-o", "json")

    assert result.exit_code == 0
    assert ("start `unmoor run --mode beside`" in result.stderr) is warns
    assert bool(json.loads(result.stdout)["warnings"]) is warns
    assert (await cluster.run("release", "web")).stderr == ""


async def test_all_skips_the_pools_that_cannot_be_adopted(cluster):
    result = await cluster.run("adopt", "--all", "-o", "json")

    pools = {pool["name"]: pool for pool in json.loads(result.stdout)["nodepools"]}
    assert {name: pool["result"] for name, pool in pools.items()} == {
        "batch": "adopted",
        "static": "skipped",
        "system": "skipped",
        "web": "adopted",
    }
    assert "blocks unmoor too" in pools["batch"]["note"]
    for name, pool in pools.items():
        assert (await get_pool(cluster, name))["spec"]["disruption"]["budgets"] == pool[
            "budgets_after"
        ]


async def test_dry_run_and_print_patch_change_nothing(cluster):
    version = cluster.server.version

    dry_run = await cluster.run("adopt", "web", "--dry-run")
    printed = await cluster.run("adopt", "--all", "--print-patch")

    assert cluster.server.version == version
    assert dry_run.stdout.startswith("nodepool/web adopted (dry run)\n")
    _, web = yaml.safe_load_all(printed.stdout)
    assert web == {
        "apiVersion": "karpenter.sh/v1",
        "kind": "NodePool",
        "metadata": {"name": "web", "annotations": {names.ADOPTED: "true", **MARKS}},
        "spec": {"disruption": {"budgets": [{"nodes": "10%"}, ZERO_BUDGET]}},
    }


async def test_a_concurrent_edit_of_the_budgets_is_kept(cluster):
    edit = {"spec": {"disruption": {"budgets": [{"nodes": "3"}]}}}
    cluster.before_patch = [lambda: cluster.api.patch(Ref("NodePool", "web"), edit)]

    result = await cluster.run("adopt", "web")

    assert result.exit_code == 0, result.output
    budgets = (await get_pool(cluster, "web"))["spec"]["disruption"]["budgets"]
    assert budgets == [{"nodes": "3"}, ZERO_BUDGET]


async def test_a_refused_patch_names_the_permission_and_reports_earlier_changes(cluster):
    async def refuse():
        raise ApiError(403, "Forbidden", "no")

    cluster.before_patch = [refuse, lambda: get_pool(cluster, "web")]

    result = await cluster.run("adopt", "web", "batch", "-o", "json")

    assert result.exit_code == 1
    assert "cannot patch nodepool/batch (no): you need get, list and patch" in result.stderr
    assert [pool["name"] for pool in json.loads(result.stdout)["nodepools"]] == ["web"]


@pytest.mark.parametrize(
    ("argument", "code", "message"),
    [
        ("nodepool/wbe", 1, "nodepool/wbe not found; did you mean web?"),
        ("nodepool/x", 1, "nodepool/x not found; the cluster has these NodePools: batch, full"),
        ("static", 1, "spec.replicas is 2"),
        ("system", 1, "built-in pool of EKS Auto Mode"),
        ("full", 1, "has 50 entries"),
        ("node/web", 2, "is not a NodePool"),
        ("nodepool/", 2, "is not a NodePool"),
        ("--all", 2, "either nodepool/NAME or --all"),
    ],
)
async def test_one_bad_argument_leaves_every_pool_unchanged(cluster, argument, code, message):
    await create_pools(cluster, node_pool("full", disruption={"budgets": [{"nodes": "1"}] * 50}))
    version = cluster.server.version

    result = await cluster.run("adopt", "web", argument)

    assert (result.exit_code, cluster.server.version) == (code, version)
    assert message in result.stderr


async def test_a_cluster_without_the_v1_crds_is_an_error(tmp_path):
    result = await LoopbackCluster(tmp_path, "v1alpha5").run("release", "--all")

    assert result.exit_code == 1
    assert "does not serve nodepools.karpenter.sh/v1" in result.stderr


@pytest.mark.parametrize("flags", [(), ("--dry-run",), ("--print-patch",)])
async def test_an_unsafe_difference_stops_every_change_unless_forced(cluster, flags):
    await add_batch_pod(cluster, "web")
    version = cluster.server.version

    refused = await cluster.run("adopt", "--all", *flags)
    assert (refused.exit_code, cluster.server.version) == (1, version)
    forced = await cluster.run("adopt", "--all", "--force", *flags)

    assert "unsafe for web\n" in refused.stderr
    assert forced.exit_code == 0
    for result in (refused, forced):
        listed = result.stderr if "--print-patch" in flags else result.stdout
        assert "  UNSAFE [adopt-pod-keeps-node] workflow/default/job: " in listed
        assert "(nodes: a)\n    Fix: add the scheduler to unmoor.equivalentSchedulers" in listed
    if "--print-patch" in flags:
        assert (refused.stdout, len([*yaml.safe_load_all(forced.stdout)])) == ("", 2)
    assert (cluster.server.version == version) is bool(flags)


async def test_adopt_and_check_show_the_same_list(cluster):
    await add_batch_pod(cluster, "web")
    owner = {"manager": "argocd-controller", "operation": "Update", "fieldsType": "FieldsV1"}
    owner |= {"apiVersion": "karpenter.sh/v1", "fieldsV1": {"f:spec": {}}}
    await cluster.api.patch(Ref("NodePool", "web"), {"metadata": {"managedFields": [owner]}})

    adopt = await cluster.run("adopt", "web", "-o", "json")
    check = await cluster.run("check", "-o", "json")

    [pool] = json.loads(adopt.stdout)["nodepools"]
    assert (adopt.exit_code, pool["result"], pool["patch"]) == (1, "refused", None)
    assert [(d["rule"], d["unsafe"]) for d in pool["differences"]] == [
        ("adopt-pod-keeps-node", True),
        ("adopt-spot-prices-estimated", False),
        ("adopt-no-controller", False),
        ("adopt-no-karpenter-lease", False),
        ("adopt-gitops", False),
    ]
    assert {(d["rule"], d["cause"], d["remedy"]) for d in pool["differences"]} == {
        (f["rule"], f["why"], f["fix"])
        for f in json.loads(check.stdout)["findings"]
        if f["object"] == "nodepool/web" and f["rule"].startswith("adopt-")
    }


async def test_configuration_without_effect_is_a_warning(cluster):
    misspelled = {"metadata": {"annotations": {"unmoor.dev/pased": "true"}}}
    await cluster.api.patch(Ref("NodePool", "web"), misspelled)
    body = {"metadata": {"name": "own"}, "data": {"unmoor.paused": "true"}}
    await cluster.api.create(Ref("ConfigMap", "own", namespace="default"), body)

    result = await cluster.run("adopt", "web", "--settings-name=own")

    assert result.exit_code == 0, result.output
    assert result.stderr.count("did you mean unmoor.dev/paused?") == 1
    assert result.stderr.count("its settings (unmoor.paused) are ignored") == 1


async def test_the_settings_of_the_controller_count(cluster):
    await add_batch_pod(cluster, "web")
    body = {"metadata": {"name": "own"}, "data": {"unmoor.equivalentSchedulers": "volcano"}}
    await cluster.api.create(Ref("ConfigMap", "own", namespace="default"), body)

    result = await cluster.run("adopt", "web", "--namespace=default", "--settings-name=own")

    assert result.exit_code == 0, result.output


async def test_a_pool_that_is_already_adopted_is_not_refused(cluster):
    await cluster.run("adopt", "web")
    await add_batch_pod(cluster, "web")

    result = await cluster.run("adopt", "--all")

    assert result.exit_code == 0
    assert "nodepool/batch adopted" in result.stdout
    assert "UNSAFE" in result.stdout


async def test_permissions_on_nodepools_suffice_and_the_rest_is_named_as_unchecked(cluster):
    old = node_pool("old")
    old["metadata"]["annotations"] = {names.KUBELET_COMPATIBILITY: '{"maxPods":20}'}
    await create_pools(cluster, old)

    async def allow_only_pools(request):
        if request.kind != "NodePool":
            raise ApiError(403, "Forbidden", "no")

    cluster.on_request = allow_only_pools

    result = await cluster.run("adopt", "web", "-o", "json")
    refused = await cluster.run("adopt", "old")

    assert result.exit_code == 0, result.output
    assert [warning.partition(":")[0] for warning in json.loads(result.stdout)["warnings"]] == [
        "could not check the pods, limits, prices and settings",
        "could not check whether unmoor and Karpenter run",
        "could not check whether the cluster admits unmoor's NodeClaims",
    ]
    assert refused.exit_code == 1
    assert "UNSAFE [adopt-karpenter-too-old]" in refused.stdout


async def test_check_fails_for_an_adopted_pool_without_a_controller(cluster):
    await cluster.run("adopt", "web")

    result = await cluster.run("check")

    assert result.exit_code == 1
    assert "ERROR nodepool/web [handover-unserved]" in result.stdout


@pytest.mark.parametrize(
    ("annotations", "warning"),
    [
        ({}, ""),
        ({"argocd.argoproj.io/tracking-id": "a"}, "Argo CD manages the pool"),
        ({LAST_APPLIED: json.dumps({names.ADOPTED: "true"})}, "the manifest that kubectl applies"),
    ],
)
async def test_a_release_warns_if_a_sync_may_undo_it(cluster, annotations, warning):
    await cluster.run("adopt", "web")
    await cluster.api.patch(Ref("NodePool", "web"), {"metadata": {"annotations": annotations}})

    result = await cluster.run("release", "web")

    assert result.exit_code == 0, result.output
    assert warning in result.output
    assert ("the next sync stops Karpenter again" in result.output) is bool(warning)


@pytest.mark.parametrize(
    ("code", "body", "is_served"),
    [
        (200, EMPTY_LIST, True),
        (500, status(500, "InternalError", "conversion webhook for NodePool failed"), True),
        (404, status(404, "NotFound"), False),
        (403, status(403, "Forbidden"), None),
    ],
)
async def test_the_crds_of_karpenter_1_0_are_recognized_by_serving_v1beta1(code, body, is_served):
    async def answer(request):
        if request.path == "/apis/karpenter.sh/v1beta1/nodepools":
            return await respond(code, body)(request)
        return await respond(200, EMPTY_LIST)(request)

    async with FakeServer() as server, server.api() as api:
        server.default_handler = answer
        facts = await read_facts(api, ManualClock(), kubectl_dumps.load_snapshot())

    assert facts.serves_v1beta1 is is_served


async def test_a_pool_that_the_controller_would_skip_is_refused_and_fails_the_check(cluster):
    await cluster.api.create(Ref("NodePool", "unknown"), node_pool("unknown"))

    refused = await cluster.run("adopt", "nodepool/unknown")
    assert refused.exit_code == 1
    assert names.KARPENTER_POOL_HASH in refused.output
    assert "annotations" not in (await get_pool(cluster, "unknown"))["metadata"]

    await cluster.run("adopt", "nodepool/unknown", "--force")
    findings = json.loads((await cluster.run("check", "-o", "json")).stdout)["findings"]
    named = [(f["rule"], f["severity"]) for f in findings if names.KARPENTER_POOL_HASH in f["why"]]
    assert named == [("handover-unserved", "error")]


async def test_a_claim_of_a_standalone_unmoor_does_not_hide_the_other_nodes(cluster):
    await add_batch_pod(cluster, "web")
    own, (_, launched) = Ref("NodeClaim", "a"), kubectl_dumps.node_with_claim("a")
    labels = {"metadata": {"labels": {names.NODE_POOL: "web"}}}
    await cluster.api.create(own, merge(node_claim("a"), labels))
    provider = {"providerID": launched["status"]["providerID"]}
    await cluster.api.patch(own, {"status": provider}, subresource="status")
    metadata = {"name": "other", "annotations": {names.MANAGED_BY: "other"}}
    await cluster.api.create(Ref("NodeClaim", "other"), node_claim() | {"metadata": metadata})

    result = await cluster.run("adopt", "nodepool/web")

    assert result.exit_code == 1
    assert "UNSAFE [adopt-pod-keeps-node]" in result.stdout


async def test_apply_follows_the_rules_of_the_plan_until_a_pool_is_adopted(cluster):
    async def is_accepted(document):
        target = TargetCluster(cluster.api, SystemClock(), SnapshotOptions(), lambda _: None)
        runner = PlanRunner(target, document, ApplyMode.DIRECT)
        await runner.preview()
        return runner.results[0].state == "ready"

    # The node expires in an hour, so it is due only beside Karpenter.
    lifetime = SystemClock().now().wall - datetime(2026, 1, 1, tzinfo=UTC) + timedelta(hours=1)
    template = {"spec": node_claim(expireAfter=f"{lifetime.total_seconds():.0f}s")["spec"]}
    await create_pools(cluster, node_pool("main", template=template))
    await cluster.api.create(Ref("Node", "a"), kubectl_dumps.node_with_claim("a")[0])
    output = (await cluster.run("plan", "--method=expiration", "-o", "json")).stdout
    plan = msgspec.json.decode(output, type=PlanDocument)
    released = msgspec.structs.replace(plan, mode=msgspec.UNSET)

    assert (await is_accepted(plan), await is_accepted(released)) == (True, False)
    await cluster.run("adopt", "nodepool/main")
    assert await is_accepted(released)


async def start_rollout(cluster):
    """Adopt the pool web with a pace and a topology key. One of its two nodes has drifted."""
    await cluster.run("adopt", "web")
    controls = {names.PACE: "1h", names.ROLLOUT_TOPOLOGY_KEY: "zone"}
    await cluster.api.patch(Ref("NodePool", "web"), {"metadata": {"annotations": controls}})
    for name, pool, kind in (
        ("a", "web", "Drifted"),
        ("b", "web", "Ready"),
        ("c", "batch", "Drifted"),
    ):
        ref, meta = Ref("NodeClaim", name), {"name": name, "labels": {names.NODE_POOL: pool}}
        await cluster.api.create(ref, node_claim() | {"metadata": meta})
        condition = {"type": kind, "status": "True", "reason": kind, "message": ""}
        condition["lastTransitionTime"] = kubectl_dumps.CREATED_AT
        body = {"status": {"nodeName": f"node-{name}", "conditions": [condition]}}
        await cluster.api.patch(ref, body, subresource="status")


async def test_release_during_a_rollout_names_the_drifted_nodes_and_the_controls(cluster):
    await start_rollout(cluster)

    preview = await cluster.run("release", "--all", "--dry-run", "-o", "json")
    result = await cluster.run("release", "web")

    [warning] = json.loads(preview.stdout)["warnings"]
    assert "Karpenter would replace" in warning
    assert "has 1 drifted node (node-a), which Karpenter will now replace" in result.stderr
    assert "ignores the pool's pace, the pool's topology key, unmoor's canary" in result.stderr


@pytest.mark.parametrize("fault", ["forbidden", pytest.param("hanging", marks=pytest.mark.slow)])
async def test_release_does_not_depend_on_reading_node_claims(cluster, fault):
    await start_rollout(cluster)
    cluster.forbidden.add(("list", "NodeClaim"))
    if fault == "hanging":
        cluster.hanging_kinds.add("NodeClaim")

    result = await cluster.run("release", "web")

    assert (result.exit_code, result.stderr) == (0, "")
    assert "nodepool/web released" in result.stdout
