"""The Helm chart, with real helm and promtool, and on a real control plane."""

import json
import subprocess
from pathlib import Path

import msgspec
import pytest
import yaml

from hack.release.manifests import CHART, MANIFESTS, render_manifest
from tests.support.builders import node_manifest
from tests.support.controlplane import ControlPlane
from tests.support.docs.commitments import EXAMPLE
from tests.support.docs.maintenance import ALERT_VALUES
from tests.support.e2e.chart import (
    MODES,
    find_tool,
    get_container,
    render,
    run_tool,
    template,
    values_option,
)
from tests.support.e2e.deployment import DEPLOY, UNMOOR
from tests.support.lifecycle.usage import RecordedCluster
from tests.support.real_time import eventually
from unmoor.app.operator import permissions
from unmoor.drain.deadlines.rollout_deadline import MIN_GRACE_S
from unmoor.drain.surges import surge_patches
from unmoor.drain.surges.surge_spread import Misplaced, Target
from unmoor.lifecycle.beside import prices
from unmoor.model.config import settings
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim.virtual_time import EPOCH
from unmoor.snapshot import pricing
from unmoor.steps.verdict import Method

pytestmark = pytest.mark.e2e

ROLE = "arn:aws:iam::123456789012:role/unmoor"
PRICES = {"m5.large": {"*": {"on-demand": 0.088}}}
MONITORING = {key: {"enabled": True} for key in ("serviceMonitor", "prometheusRule", "dashboard")}
NO_SURGE = {"surge": {"enabled": False}}
OPTIONS = {
    "image": {"digest": "sha256:" + "0" * 64, "pullSecrets": ["registry"]},
    "prices": PRICES,
    "settings": {"unmoor.paused": True},
    "dashboard": {"enabled": True},
    "uiPort": 8080,
    "podLabels": {"team": "platform"},
    "extraEnv": [{"name": "HTTPS_PROXY", "value": "http://proxy"}],
}


def check(name, *args, stdin=""):
    result = run_tool(name, *args, stdin=stdin)
    assert result.returncode == 0, result.stdout + result.stderr


def find(manifests, kind, name="unmoor"):
    return next(m for m in manifests if (m["kind"], m["metadata"]["name"]) == (kind, name))


def list_writes(manifests):
    """Return the write permissions, except on unmoor's own objects and events."""
    return {
        f"{verb} {resource}"
        for manifest in manifests
        for rule in manifest.get("rules", ())
        if rule.get("resourceNames") != ["unmoor-record"]
        for resource in rule["resources"]
        for verb in rule["verbs"]
        if verb not in {"get", "list", "watch"}
        and not resource.startswith(("disruptions", "events"))
    } - {"create leases", "patch leases", "create configmaps"}


@pytest.mark.parametrize("mode", [*MODES, "rescue", "webhook"])
def test_lint(mode):
    monitoring = json.dumps(MONITORING)
    check("helm", "lint", "--strict", CHART, values_option(mode), "--values=-", stdin=monitoring)


@pytest.mark.parametrize("file", MANIFESTS)
def test_plain_manifest_is_up_to_date(file):
    expected = render_manifest(find_tool("helm"), file)

    assert (DEPLOY / file).read_text() == expected, "edit the chart, then run `make manifests`"


@pytest.mark.parametrize(
    ("mode", "values", "named"),
    [
        ("beside", {"mode": "besides"}, "/mode"),
        ("beside", {"replica": 3}, "'replica'"),
        ("beside", {"observe": "yes"}, "/observe"),
        ("beside", {"image": {"repository": ""}}, "image.repository is empty"),
        ("beside", {"image": {"repository": "a/unmoor:1"}}, "/image/repository"),
        ("beside", {"resources": {"limits": {"memory": "2GB"}}}, "/resources/limits/memory"),
        ("beside", {"settings": {"unmoor.pause": "true"}}, '"unmoor.pause"'),
        ("beside", {"settings": {"unmoor.nodesGoingMost": "1"}}, '"unmoor.nodesGoingMost"'),
        ("beside", {"settings": {"cadence.drainPoll": "7s"}}, '"cadence.drainPoll"'),
        ("beside", {"aws": {"roleArn": ROLE}}, f"aws.roleArn is {ROLE}"),
        ("beside", {"api": "v1alpha5"}, "api is v1alpha5"),
        ("beside", {"affinity": {"nodeAfinity": {}}}, "'nodeAfinity'"),
        ("beside", {"settings": {settings.DEADLINE_DELETES_PODS: True}}, "set deadline.deletePods"),
        ("webhook", {"deadline": {"deletePods": True}}, "deadline.deletePods is set"),
        ("beside", {"uiPort": 8000}, "uiPort is 8000"),
        ("beside", {"podLabels": {"app.kubernetes.io/name": "a"}}, "podLabels has"),
        ("beside", {"prices": PRICES, "karpenter": {"metrics": "leader"}}, "karpenter.metrics"),
        ("standalone", {"prices": PRICES, "cloud": "none"}, "cloud is none"),
        ("beside", {"redfish": {"secret": "bmcs"}}, "mode beside does not fence"),
        ("rescue", {"redfish": {"secret": ""}}, "redfish.secret is empty"),
        ("rescue", {"surge": {"enabled": True}}, "surge.enabled is set"),
        ("rescue", {"clusterName": ""}, "clusterName is empty"),
        ("webhook", {"prices": PRICES}, "mode webhook has no use for it"),
        ("webhook", {"webhook": {"enabled": False}}, "webhook.enabled is false"),
        ("webhook", {"webhook": {"port": 8081}}, "webhook.port is 8081"),
        ("webhook", {"webhook": {"port": 443}}, "/webhook/port"),
        ("webhook", {"webhook": {"excludedNamespaces": ["kube-*"]}}, "/webhook/excludedNamespaces"),
        ("beside", {"webhook": {"enabled": True}} | NO_SURGE, "the webhook needs surges"),
        ("standalone", {"clusterName": ""}, "clusterName is empty"),
        ("standalone", {"aws": {"region": ""}}, "aws.region is empty"),
        ("standalone", {"aws": {"roleArn": "unmoor"}}, "/aws/roleArn"),
    ],
)
def test_wrong_value_is_named(mode, values, named):
    result = template(mode, values)

    assert result.returncode != 0
    assert named in result.stderr


def get_affinity(mode, values=None):
    return find(render(mode, values), "Deployment")["spec"]["template"]["spec"]["affinity"]


@pytest.mark.parametrize("values", [{}, {"affinity": None}], ids=["default", "older-values"])
def test_only_standalone_mode_requires_a_node_outside_every_pool(values):
    kinds = {mode: list(get_affinity(mode, values)["nodeAffinity"]) for mode in MODES}

    assert kinds == {
        "observe": ["preferredDuringSchedulingIgnoredDuringExecution"],
        "beside": ["preferredDuringSchedulingIgnoredDuringExecution"],
        "standalone": ["requiredDuringSchedulingIgnoredDuringExecution"],
    }


@pytest.mark.parametrize("mode", ["beside", "standalone"])
def test_an_affinity_replaces_only_its_own_default(mode):
    term = {"matchExpressions": [{"key": "team", "operator": "Exists"}]}
    nodes = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}

    for override in ({"nodeAffinity": nodes}, {"podAntiAffinity": {}}):
        assert get_affinity(mode, {"affinity": override}) == get_affinity(mode) | override


def test_only_standalone_mode_may_write_more_than_claims_cordons_and_evictions():
    assert list_writes(render("observe")) == set()
    assert list_writes(render("standalone", {"observe": True, "cloud": "simulated"})) == set()
    assert list_writes(render("beside", NO_SURGE)) == {
        "create nodeclaims",
        "patch nodeclaims",
        "delete nodeclaims",
        "update nodepools/finalizers",
        "patch nodes",
        "create pods/eviction",
    }


@pytest.mark.parametrize(
    ("mode", "api"), [*((mode, "v1") for mode in MODES), ("standalone", "v1alpha5")]
)
def test_readiness_requires_the_writes_that_the_mode_is_granted(mode, api):
    options = OperatorOptions(
        api=KarpenterApi(api), is_observing=mode == "observe", is_beside=mode != "standalone"
    )
    granted = {
        f"{verb} {resource}" + (f" in {namespace}" if namespace else "")
        for manifest in render(mode, {"api": api} | NO_SURGE)
        if (namespace := manifest["metadata"].get("namespace")) != "karpenter"
        for rule in manifest.get("rules", ())
        for resource in rule["resources"]
        for verb in set(rule["verbs"]) - {"get", "list", "watch"}
        if not resource.endswith("/finalizers")
    }

    assert set(map(str, permissions.list_writes(options))) == granted


@pytest.mark.parametrize(
    ("mode", "options", "count"),
    [
        ("observe", [], 1),
        ("beside", [], 1),
        ("beside", ["--kube-version=v1.30.0-eks-036c24b"], 1),
        ("beside", ["--kube-version=v1.29.15"], 0),
        ("rescue", [], 0),
    ],
)
def test_a_policy_lets_the_controller_create_only_its_record(mode, options, count):
    text = template(mode, options=options).stdout

    assert "kind: Deployment" in text
    assert text.count("expression: object.metadata.name == 'unmoor-record'") == count


@pytest.mark.parametrize(
    ("mode", "values", "version", "is_granted"),
    [
        ("beside", {}, "v1.30.0-eks-036c24b", True),
        ("beside", {"surge": None}, "v1.36.0", True),
        ("beside", {}, "v1.29.15", False),
        ("beside", NO_SURGE, "v1.36.0", False),
        ("observe", {}, "v1.36.0", False),
        ("standalone", {}, "v1.36.0", False),
        ("standalone", {"surge": {"enabled": True}}, "v1.36.0", True),
    ],
)
def test_pods_may_be_patched_only_where_a_policy_confines_that(mode, values, version, is_granted):
    manifests = render(mode, values, options=[f"--kube-version={version}"])

    kinds = {m["kind"] for m in manifests if m["metadata"]["name"] == "unmoor-surge"}
    assert ("patch pods" in list_writes(manifests)) is is_granted
    assert ("ValidatingAdmissionPolicyBinding" in kinds) is is_granted


@pytest.mark.parametrize("is_requested", [False, True])
def test_a_deadline_may_delete_pods_only_on_request(is_requested):
    values = {"deadline": {"deletePods": True}} if is_requested else {}
    manifests = render("beside", values)

    policy = find(manifests, "ValidatingAdmissionPolicy", "unmoor-surge")
    [rule] = policy["spec"]["matchConstraints"]["resourceRules"]
    data = find(manifests, "ConfigMap", settings.CONFIG_MAP_NAME)["data"]
    assert ("DELETE" not in rule["operations"]) is is_requested
    assert (settings.DEADLINE_DELETES_PODS in data) is is_requested
    assert ("delete pods" in list_writes(render("beside", values | NO_SURGE))) is is_requested
    assert "delete pods" not in list_writes(render("observe", values))


def test_rescue_mode_may_only_patch_nodes_and_can_be_switched_off():
    off = render("rescue", {"observe": True, "settings": {"unmoor.outOfService": False}})

    assert list_writes(render("rescue")) == {"patch nodes"}
    assert list_writes(off) == set()
    assert find(off, "ConfigMap", settings.CONFIG_MAP_NAME)["data"] == {
        "unmoor.outOfService": "false"
    }


@pytest.mark.parametrize("mode", [*MODES, "rescue"])
def test_the_webhook_is_off_by_default_and_adds_only_its_own_writes(mode):
    with_webhook = render(mode, {"webhook": {"enabled": True}})
    own = {"patch secrets", "patch validatingwebhookconfigurations", "create pods/eviction"}
    surges = set() if mode == "observe" else {"patch pods", "delete pods"}

    assert "webhook" not in str(render(mode)) + str(render(mode, {"webhook": None}))
    assert "--webhook" in get_container(with_webhook)["args"]
    assert list_writes(with_webhook) == list_writes(render(mode)) | own | surges


def test_the_webhook_renders_nothing_that_the_controller_writes():
    manifests = render("webhook")

    assert "caBundle" not in str(
        find(manifests, "ValidatingWebhookConfiguration", "unmoor-webhook")
    )
    assert "data" not in find(manifests, "Secret", "unmoor-webhook")


def test_the_webhook_needs_admission_policies():
    assert "needs 1.30" in template("webhook", options=["--kube-version=v1.29.15"]).stderr


def test_empty_settings_keep_their_field_so_that_an_upgrade_keeps_a_pause():
    assert find(render("beside"), "ConfigMap", settings.CONFIG_MAP_NAME)["data"] == {}


@pytest.mark.parametrize(
    ("mode", "values", "source"),
    [
        ("beside", {}, "Karpenter's metrics"),
        ("observe", {}, "Karpenter's metrics"),
        ("beside", {"prices": PRICES}, "your prices"),
    ],
)
def test_the_notes_say_what_happens_without_real_prices(mode, values, source):
    args = ("install", "unmoor", CHART, "--dry-run=client", values_option(mode), "--values=-")
    result = run_tool("helm", *args, stdin=json.dumps(values))

    notes = result.stdout.rpartition("NOTES:")[2]
    assert source in notes, result.stderr
    assert f"reason={prices.EVENT}" in notes


def test_proxy_permission_is_optional_and_limited_to_one_namespace():
    values = {"karpenter": {"metrics": "leader", "namespace": "autoscaling"}}

    [role] = (item for item in render("beside", values) if "pods/proxy" in str(item))
    assert (role["kind"], role["metadata"]["namespace"]) == ("Role", "autoscaling")
    assert "pods/proxy" not in str(render("beside"))


def test_irsa_annotates_the_service_account():
    account = find(render("standalone", {"aws": {"roleArn": ROLE}}), "ServiceAccount")

    assert account["metadata"]["annotations"] == {"eks.amazonaws.com/role-arn": ROLE}


def test_settings_and_text_arrive_unchanged():
    tags = {"team": 'a: "b"\n{{ c }}'}
    given = {"unmoor.disruptionHistoryLimit": 1000, "unmoor.spotToSpot": True, "aws.tags": tags}
    manifests = render("standalone", {"settings": given, "extraArgs": ["--identity=a: #b"]})

    data = find(manifests, "ConfigMap", settings.CONFIG_MAP_NAME)["data"]
    assert {key: json.loads(text) for key, text in data.items()} == given
    assert not settings.read(data)[1]
    assert get_container(manifests)["args"][-1] == "--identity=a: #b"


def test_prices_are_mounted_at_the_configured_path(tmp_path):
    manifests = render("standalone", {"prices": PRICES})
    container = get_container(manifests)
    [volume] = find(manifests, "Deployment")["spec"]["template"]["spec"]["volumes"]
    [(file, text)] = find(manifests, "ConfigMap", volume["configMap"]["name"])["data"].items()
    (tmp_path / file).write_text(text)

    assert f"--prices={container['volumeMounts'][0]['mountPath']}/{file}" in container["args"]
    catalog, warning = pricing.load_catalog(str(tmp_path / file))
    assert warning == ""
    assert 0.088 in {item.price_usd_per_h for item in catalog.types_by_name["m5.large"].offerings}


def test_monitoring_follows_the_release(tmp_path):
    manifests = render("observe", MONITORING, release="trial", namespace="ops")
    service, monitor, rule = (
        find(manifests, kind, "trial") for kind in ("Service", "ServiceMonitor", "PrometheusRule")
    )
    (tmp_path / "rules.yaml").write_text(yaml.safe_dump(rule["spec"]))

    check("promtool", "check", "rules", tmp_path / "rules.yaml")
    assert all(
        'job="trial", namespace="ops"' in r["expr"] for r in rule["spec"]["groups"][0]["rules"]
    )
    assert monitor["spec"]["selector"]["matchLabels"] == service["metadata"]["labels"]
    assert monitor["spec"]["endpoints"][0]["port"] == service["spec"]["ports"][0]["name"]
    dashboard = find(manifests, "ConfigMap", "trial-dashboard")["data"]["unmoor.json"]
    assert json.loads(dashboard) == json.loads((CHART / "files/dashboard.json").read_text())


def test_alerts_pass_their_unit_tests():
    check("promtool", "check", "rules", CHART / "files/alerts.yaml")
    check("promtool", "test", "rules", Path(__file__).with_name("alerts_test.yaml"))


def spread_over_clusters(test):
    """Return a test of one cluster as a test of two such clusters, each with its own alerts.

    In a third cluster, the same instances all lead and every series is 1. That hides or causes an
    alert of the others if a rule matches series of different clusters.
    """
    clusters = ("east", "west")
    inputs = [
        {"series": given["series"].replace("{", f'{{cluster="{cluster}", '), "values": values}
        for given in test["input_series"]
        for cluster, values in (
            dict.fromkeys(clusters, given["values"]) | {"ones": "1x999"}
        ).items()
    ]
    inputs.append({"series": 'unmoor_leader{cluster="ones", job="unmoor"}', "values": "1x999"})

    def to_query(case):
        firing = {"alertname": case["alertname"], "alertstate": "firing"}

        def select(labels):
            return ", ".join(f'{name}="{value}"' for name, value in (firing | labels).items())

        samples = [
            {"labels": f'ALERTS{{cluster="{cluster}", {select(alert["exp_labels"])}}}', "value": 1}
            for alert in case.get("exp_alerts", ())
            for cluster in clusters
        ]
        query = f'ALERTS{{cluster!="ones", {select({})}}}'
        return {"expr": query, "eval_time": case["eval_time"], "exp_samples": samples}

    queries = [to_query(case) for case in test["alert_rule_test"]]
    return test | {"input_series": inputs, "alert_rule_test": [], "promql_expr_test": queries}


def test_alerts_pass_their_unit_tests_for_each_cluster_of_one_prometheus(tmp_path):
    tests = yaml.safe_load(Path(__file__).with_name("alerts_test.yaml").read_text())["tests"]
    spread = [spread_over_clusters(test) for test in tests if "input_series" in test]
    document = {"rule_files": [str(CHART / "files/alerts.yaml")], "tests": spread}
    (tmp_path / "tests.yaml").write_text(json.dumps(document))

    check("promtool", "test", "rules", tmp_path / "tests.yaml")


def test_dashboard_queries_parse(tmp_path):
    panels = json.loads((CHART / "files/dashboard.json").read_text())["panels"]
    rules = [
        {"record": f"panel{panel['id']}", "expr": target["expr"].replace("$__range", "1d")}
        for panel in panels
        for target in panel["targets"]
    ]
    (tmp_path / "rules.yaml").write_text(json.dumps({"groups": [{"name": "a", "rules": rules}]}))

    check("promtool", "check", "rules", tmp_path / "rules.yaml")


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with ControlPlane(directory=tmp_path_factory.mktemp("plane")) as started:
        started.kubectl("apply", f"--filename={DEPLOY}/namespace.yaml")
        levels = (f"pod-security.kubernetes.io/{mode}=restricted" for mode in ("enforce", "warn"))
        started.kubectl("label", "namespace/karpenter", *levels)
        yield started


def dry_run(plane, manifests):
    """Pod Security only warns about a Deployment, so warnings count as errors."""
    options = ("--dry-run=server", "--validate=strict", "--warnings-as-errors", "--filename=-")
    return plane.kubectl("apply", *options, input=yaml.safe_dump_all(manifests), check=False)


@pytest.mark.parametrize(
    "values", [{}, OPTIONS | {"webhook": {"enabled": True}}], ids=["defaults", "options"]
)
@pytest.mark.parametrize("mode", MODES)
def test_server_accepts_the_mode_under_restricted_pod_security(plane, mode, values):
    result = dry_run(plane, render(mode, values))

    assert result.returncode == 0, result.stderr


def test_dry_run_rejects_a_pod_that_is_not_restricted(plane):
    manifests = render("beside")
    del get_container(manifests)["securityContext"]

    result = dry_run(plane, manifests)
    assert result.returncode != 0
    assert "would violate PodSecurity" in result.stderr


def test_an_observer_can_write_its_record_and_no_other_config_map(plane):
    manifests = render("observe", release="recording")
    plane.create(*(m for m in manifests if m["kind"].startswith(("Role", "ValidatingAdmission"))))

    def run(*args, body=None):
        user = ("--as=system:serviceaccount:karpenter:recording", "--namespace=karpenter")
        return plane.kubectl(*args, *user, input=json.dumps(body), check=False).stderr

    other = ("create", "configmap", "other", "--dry-run=server")
    eventually("the policy", lambda: "unmoor may create only" in run(*other))
    generated = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "a-"}}
    assert "unmoor may create only" in run("create", "--filename=-", body=generated)

    cluster = RecordedCluster("web")
    cluster.add_node("a")
    cluster.run(660)
    create, patch = cluster.writes
    record = f"configmap/{create.ref.name}"
    assert run("create", "--filename=-", body=create.body) == ""
    assert run("patch", record, "--type=merge", f"--patch={json.dumps(patch.body)}") == ""
    assert plane.get(record, "--namespace=karpenter")["data"] == patch.body["data"]
    assert "forbidden" in run("delete", record)
    plane.kubectl("delete", record, "--namespace=karpenter")


def add_replica_set_as_owner(plane):
    """A ReplicaSet ignores a pod that it neither selects nor controls."""
    [replica_set] = eventually("the ReplicaSet", lambda: plane.get("rs", "-lapp=owner")["items"])
    owner = {key: replica_set["metadata"][key] for key in ("name", "uid")}
    owners = [owner | {"apiVersion": "apps/v1", "kind": "ReplicaSet"}]
    body = json.dumps({"metadata": {"ownerReferences": owners}})
    plane.kubectl("patch", "pod/web", "--namespace=default", "--type=merge", f"--patch={body}")


def test_surge_policy_admits_only_the_patches_of_a_surge(plane):
    manifests = render("beside", {"surge": {"enabled": True}}, release="surging")
    plane.create(*(m for m in manifests if m["metadata"]["name"] == "surging-surge"))
    meta = {"name": "web", "namespace": "default", "labels": {"pod-template-hash": "1", "a": "b"}}
    spec = {"containers": [{"name": "main", "image": "app"}]}
    plane.kubectl("create", "serviceaccount", "default", "--namespace=default", check=False)
    plane.create({"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec})
    plane.kubectl("create", "clusterrole", "surging-read", "--verb=get", "--resource=pods")
    account = "--serviceaccount=karpenter:surging"
    plane.kubectl("create", "clusterrolebinding", "r", "--clusterrole=surging-read", account)

    def patch(body, *options):
        args = ("pod/web", "--namespace=default", "--type=merge", f"--patch={json.dumps(body)}")
        user = "--as=system:serviceaccount:karpenter:surging"
        return plane.kubectl("patch", *args, user, *options, check=False).stderr

    def read_pod():
        return msgspec.convert(plane.get("pod/web", "--namespace=default"), Pod)

    image = {"spec": {"containers": [{"name": "main", "image": "other"}]}}
    relabel = {"metadata": {"labels": {"a": "c"}}}
    eventually("the policy", lambda: "unmoor may" in patch(relabel, "--dry-run=server"))
    owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "1"}
    for metadata in (
        {"labels": {"a": None}},
        {"labels": {"pod-template-hash": "2"}},
        {"annotations": {"a": "b"}},
        {"annotations": {"controller.kubernetes.io/pod-deletion-cost": "5"}},
        {"annotations": {"unmoor.dev/surge-deletion-cost": "5"}},
        {"annotations": {"cluster-autoscaler.kubernetes.io/safe-to-evict": "true"}},
        {"finalizers": ["example.com/keep"]},
        {"ownerReferences": [owner | {"controller": True}]},
        {"ownerReferences": [owner | {"kind": "StatefulSet"}]},
        {"ownerReferences": [owner | {"kind": "ReplicaSet"}]},
    ):
        assert "unmoor may" in patch({"metadata": metadata}), metadata
    assert patch(image)
    deletion = ("delete", "pod/web", "--as=system:serviceaccount:karpenter:surging")
    assert "unmoor may not delete" in plane.kubectl(*deletion, check=False).stderr
    assert "unmoor may" in patch({"spec": {"activeDeadlineSeconds": 5}})

    created = plane.kubectl(
        "create", "deployment", "owner", "--image=app", "--replicas=0", "-ojson"
    )
    deployment = msgspec.json.decode(created.stdout, type=Deployment)
    add_replica_set_as_owner(plane)
    assert "unmoor may" in patch({"metadata": {"ownerReferences": None}})
    now = Moment(wall=EPOCH, mono=0.0)
    misplaced = Misplaced(read_pod(), Target("topology.kubernetes.io/zone", "a"))
    assert patch(surge_patches.mark_target(misplaced).body) == ""
    release = surge_patches.release(View(), read_pod(), deployment, Method.EVICTION, now)
    assert patch(release.body) == ""
    assert read_pod().is_released
    assert read_pod().metadata.declared_controller.uid == deployment.uid
    assert patch(surge_patches.mark_surplus(read_pod()).body) == ""
    assert patch(surge_patches.restore(read_pod(), now).body) == ""
    assert patch(surge_patches.remove_marks(read_pod()).body) == ""
    assert patch(surge_patches.unmark_surplus(read_pod()).body) == ""
    assert (read_pod().metadata.labels, read_pod().metadata.annotations) == (meta["labels"], {})
    plane.kubectl("delete", "pod/web", "deployment/owner", "--namespace=default")


def test_deadline_policy_refuses_a_force_deletion(plane):
    values = {"deadline": {"deletePods": True}} | NO_SURGE
    manifests = render("beside", values, release="patching")
    plane.create(*(m for m in manifests if m["kind"].startswith(("ClusterRole", "Validating"))))
    plane.kubectl("create", "serviceaccount", "default", "--namespace=default", check=False)
    for name, grace_s in {"slow": 600, "quick": 5}.items():
        containers = [{"name": "main", "image": "app"}]
        spec = {"nodeName": "n", "terminationGracePeriodSeconds": grace_s, "containers": containers}
        meta = {"name": name, "namespace": "default"}
        plane.create({"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec})

    def delete(name, *options):
        user = "--as=system:serviceaccount:karpenter:patching"
        args = (f"pod/{name}", "--namespace=default", "--dry-run=server", "--wait=false", user)
        return plane.kubectl("delete", *args, *options, check=False).stderr

    refusal = "unmoor may delete a pod only"
    eventually("the policy", lambda: refusal in delete("quick", "--force"))
    assert refusal in delete("slow", f"--grace-period={MIN_GRACE_S - 1}")
    assert delete("slow", f"--grace-period={MIN_GRACE_S}") == ""
    assert delete("slow") == delete("quick") == ""
    plane.kubectl("delete", "pod/slow", "pod/quick", "--namespace=default", "--force")


def test_aws_kustomization_runs_what_the_chart_runs(plane):
    built = plane.kubectl("kustomize", "--load-restrictor=LoadRestrictionsNone", f"{DEPLOY}/aws")
    expected = get_container(render("standalone"))
    expected["args"].remove("--cluster-name=shop")  # The kustomization takes it from the settings.

    assert get_container(yaml.safe_load_all(built.stdout)) == expected


def test_release_replaces_plain_manifests_and_leaves_nodes_and_crds_behind(plane):
    options = (f"--kubeconfig={plane.kubeconfig}", "--namespace=karpenter")
    plane.create(node_manifest("a"))
    plane.kubectl("apply", f"--filename={DEPLOY}/rbac.yaml", f"--filename={DEPLOY}/deployment.yaml")
    takeover = ("--take-ownership", "--server-side=false")

    check("helm", "install", "unmoor", CHART, values_option("standalone"), *takeover, *options)
    check("helm", "upgrade", "unmoor", CHART, values_option("beside"), *options)
    args = get_container([plane.get("deployment/unmoor", "--namespace=karpenter")])["args"]
    assert args == get_container(render("beside"))["args"]
    check("helm", "uninstall", "unmoor", *options)

    left = plane.kubectl("get", "crds,nodes,deployments", "--all-namespaces", "--output=name")
    assert left.stdout.split() == [
        "customresourcedefinition.apiextensions.k8s.io/disruptions.unmoor.dev",
        "node/a",
    ]

    # The documented order for standalone mode: all CRDs first.
    plane.kubectl(
        "apply", "--filename=-", input=subprocess.check_output([UNMOOR, "crds"], text=True)
    )
    check("helm", "install", "unmoor", CHART, values_option("standalone"), *options)
    check("helm", "uninstall", "unmoor", *options)
    plane.get("crd/machines.karpenter.sh")


def test_a_pause_before_the_installation_is_kept_by_it(plane):
    options = (f"--kubeconfig={plane.kubeconfig}", "--namespace=karpenter")
    subprocess.run([UNMOOR, "pause", "--all", "--reason=trial", *options], check=True)

    check("helm", "install", "unmoor", CHART, values_option("beside"), *options)
    installed = plane.get(f"configmap/{settings.CONFIG_MAP_NAME}", "--namespace=karpenter")
    check("helm", "uninstall", "unmoor", *options)

    assert "trial" in installed["data"]["unmoor.paused"]


@pytest.mark.parametrize("mode", MODES)
def test_the_guides_alert_values_mount_the_token_and_allow_the_record(mode):
    manifests = render(mode, ALERT_VALUES | {"prices": PRICES})
    container = get_container(manifests)
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    volumes = find(manifests, "Deployment")["spec"]["template"]["spec"]["volumes"]
    rules = (rule for m in manifests if m["kind"] == "Role" for rule in m["rules"])
    [verbs] = (
        rule["verbs"] for rule in rules if settings.CONFIG_MAP_NAME in rule.get("resourceNames", ())
    )

    assert f"--prometheus-url={ALERT_VALUES['prometheus']['url']}" in container["args"]
    assert f"--prometheus-token-file={mounts['prometheus-token']}/token" in container["args"]
    assert [volume["name"] for volume in volumes] == list(mounts)
    assert ("patch" in verbs) is (mode != "observe")


@pytest.mark.parametrize("mode", MODES)
def test_the_guides_commitments_become_a_setting(mode):
    manifests = render(mode, {"commitments": EXAMPLE, "settings": {"unmoor.repack": False}})

    data = find(manifests, "ConfigMap", "karpenter-global-settings")["data"]
    assert data == {"unmoor.commitments": EXAMPLE, "unmoor.repack": "false"}


def test_headers_extra_volumes_and_containers_reach_the_pod():
    headers = {"url": "http://127.0.0.1:8005", "headers": {"X-Scope-OrgID": 'a|b: "c"'}}
    values = {
        "prometheus": headers | {"headersSecret": "keys"},
        "extraVolumes": [{"name": "ca", "configMap": {"name": "ca"}}],
        "extraVolumeMounts": [{"name": "ca", "mountPath": "/etc/ca"}],
        "extraContainers": [{"name": "proxy", "image": "example.com/proxy:1"}],
    }
    pod = find(render("beside", values), "Deployment")["spec"]["template"]["spec"]
    own, *others = pod["containers"]
    mounts = {mount["name"]: mount["mountPath"] for mount in own["volumeMounts"]}

    assert '--prometheus-header=X-Scope-OrgID: a|b: "c"' in own["args"]
    assert f"--prometheus-headers-file={mounts['prometheus-headers']}/headers" in own["args"]
    assert [v["name"] for v in pod["volumes"]] == list(mounts) == ["prometheus-headers", "ca"]
    assert others == values["extraContainers"]


def test_status_checks_get_credentials_beside_karpenter():
    aws = {"statusChecks": True, "region": "us-east-1", "roleArn": ROLE}
    manifests = render("beside", {"aws": aws})

    assert {"--mode=beside", "--cloud=aws"} <= set(get_container(manifests)["args"])
    assert {"name": "AWS_REGION", "value": "us-east-1"} in get_container(manifests)["env"]
    assert ROLE in find(manifests, "ServiceAccount")["metadata"]["annotations"].values()


def test_an_alert_query_needs_a_url():
    assert "prometheus.url" in template("beside", {"settings": ALERT_VALUES["settings"]}).stderr
