"""The eviction webhook in ``unmoor status``, and the flags of ``unmoor run`` for it."""

import json

import pytest
from click.testing import CliRunner

from tests.support.app.loopback_cluster import LoopbackCluster
from tests.support.builders import node_manifest, pod_manifest
from unmoor import __version__
from unmoor.app.cli import main
from unmoor.app.webhook.registration import build_webhook
from unmoor.model import kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME
from unmoor.model.moment import rfc3339, rfc3339_micro
from unmoor.sim import fixtures


@pytest.fixture
async def cluster(tmp_path):
    """The cluster has no CRD."""
    created = LoopbackCluster(tmp_path, serves_passive_kinds=True)
    created.unserved_kinds = {k for k, resource in kinds.KINDS.items() if not resource.is_built_in}
    await created.api.create(kinds.NAMESPACES.ref("karpenter"), {"metadata": {"name": "karpenter"}})
    return created


async def add_lease(
    cluster,
    status,
    name=names.WEBHOOK_LEASE,
    mode="webhook",
    holder="unmoor-0",
    namespace="karpenter",
):
    at = rfc3339_micro(cluster.clock.now().wall)
    spec = {"holderIdentity": holder, "leaseDurationSeconds": 600, "renewTime": at}
    report = json.dumps({"holder": holder, "version": __version__})
    annotations = {names.MODE: mode, names.WEBHOOK_STATUS: status, names.SELF_REPORT: report}
    body = {"metadata": {"name": name, "annotations": annotations}, "spec": spec}
    await cluster.api.create(kinds.LEASES.ref(name, namespace), body)


async def add_held_node(cluster, name, *, held_s, has_pod=True):
    annotations = {names.HELD_SINCE: rfc3339(cluster.clock.now().plus(-held_s))}
    status = {"capacity": {"pods": "10"}, "conditions": [{"type": "Ready", "status": "True"}]}
    body = node_manifest(name, {"annotations": annotations}, unschedulable=True, **status)
    await cluster.api.create(kinds.NODES.ref(name), body)
    if has_pod:
        pod = pod_manifest(f"web-{name}", nodeName=name)
        await cluster.api.create(kinds.PODS.ref(f"web-{name}", "default"), pod)


async def test_status_lists_only_the_drains_that_are_still_held(cluster):
    await add_lease(cluster, names.WEBHOOK_REACHABLE)
    await add_held_node(cluster, "held", held_s=60)
    await add_held_node(cluster, "emptied", held_s=60, has_pod=False)
    await add_held_node(cluster, "given-up", held_s=22 * 60)

    report = json.loads((await cluster.run("status", "-o", "json")).stdout)
    text = " ".join((await cluster.run("status")).stdout.split())

    [drain] = report["webhook"]["drains"]
    assert (drain["node"], drain["drainer"], drain["pods"]) == (
        "held",
        "cordon",
        ["default/web-held"],
    )
    assert report["answer"].startswith("The eviction webhook holds the drain of node held: pod")
    assert (report["problems"], report["controller"]["state"]) == ([], "webhook-only")
    assert "pod default/web-held may go at the client's next attempt" in text


async def test_the_settings_are_read_in_the_namespace_of_the_controller(cluster):
    await cluster.api.create(kinds.NAMESPACES.ref("ops"), {"metadata": {"name": "ops"}})
    await add_lease(cluster, names.WEBHOOK_REACHABLE, namespace="ops")
    await add_held_node(cluster, "a", held_s=900, has_pod=False)
    settings = {"unmoor.webhookCordonWait": "soon"}
    await cluster.api.create(*fixtures.settings_config_map(CONFIG_MAP_NAME, "ops", settings))

    [problem] = (await read_status(cluster))["problems"]

    assert problem["cause"].startswith("a setting is misconfigured")
    assert "unmoor.webhookCordonWait" in problem["cause"]


@pytest.mark.parametrize("command", ["status", "explain node/a", "history --pods"])
async def test_no_report_mentions_consolidation_or_prices(cluster, command):
    await add_lease(cluster, names.WEBHOOK_REACHABLE)
    await add_held_node(cluster, "a", held_s=900)

    result = await cluster.run(*command.split())

    assert result.exit_code == 0, result.output
    assert [word for word in ("consolidat", "price") if word in result.stdout.lower()] == []


async def test_status_leads_with_a_failing_self_check(cluster):
    await add_lease(cluster, "the API server admitted a dry run")

    report = json.loads((await cluster.run("status", "-o", "json")).stdout)

    assert report["answer"].startswith("The eviction webhook is unreachable")
    assert report["problems"][0]["cause"].endswith("the API server admitted a dry run")
    assert report["webhook"]["state"] == "unreachable"


async def read_status(cluster):
    return json.loads((await cluster.run("status", "-o", "json")).stdout)


async def test_status_names_a_node_that_is_still_opted_out(cluster):
    await add_lease(cluster, names.WEBHOOK_REACHABLE)
    await add_held_node(cluster, "hurried", held_s=60)
    opt_out = {"metadata": {"annotations": {names.WEBHOOK: "false"}}}
    await cluster.api.patch(kinds.NODES.ref("hurried"), opt_out)

    report = await read_status(cluster)

    assert report["answer"] == "The eviction webhook is reachable. It holds no drain."
    [problem] = report["problems"]
    assert problem["remedy"] == f"run `kubectl annotate node hurried {names.WEBHOOK}-`"


async def test_status_asks_for_no_crd_if_the_webhook_has_never_had_a_leader(cluster):
    webhook = build_webhook({"url": "https://127.0.0.1"})
    body = {"metadata": {"name": "unmoor-webhook"}, "webhooks": [webhook]}
    await cluster.api.create(kinds.VALIDATING_WEBHOOKS.ref("unmoor-webhook"), body)

    report = await read_status(cluster)

    assert report["answer"].startswith("The eviction webhook is unreachable")
    assert [problem["kind"] for problem in report["problems"]] == ["webhook"]


async def test_status_names_a_pod_that_a_stopped_webhook_has_left_released(cluster):
    await add_lease(cluster, names.WEBHOOK_REACHABLE, holder="")
    await add_held_node(cluster, "a", held_s=60)
    assert (await read_status(cluster))["answer"].startswith("The eviction webhook has stopped")
    marks = {
        "labels": {names.SURGING: names.SURGED_BY_WEBHOOK},
        "annotations": {names.SURGE_HASH: "abc"},
    }
    await cluster.api.patch(kinds.PODS.ref("web-a", "default"), {"metadata": marks})

    report = await read_status(cluster)

    assert report["answer"].startswith("A surge has released pod default/web-a")
    assert "kubectl delete pod web-a" in report["problems"][0]["remedy"]


async def test_status_names_a_pod_that_a_killed_drain_has_left_released(cluster):
    await add_held_node(cluster, "a", held_s=60)
    await cluster.api.patch(kinds.NODES.ref("a"), {"spec": {"unschedulable": None}})
    marks = {"labels": {names.SURGING: "drain"}, "annotations": {names.SURGE_HASH: "abc"}}
    await cluster.api.patch(kinds.PODS.ref("web-a", "default"), {"metadata": marks})

    [problem] = (await read_status(cluster))["problems"]

    assert problem["remedy"].startswith("run `unmoor drain a` again")


async def test_status_reports_a_second_controller_with_the_webhook(cluster):
    await add_lease(cluster, names.WEBHOOK_REACHABLE)
    await add_lease(cluster, names.WEBHOOK_REACHABLE, names.RESCUE_LEASE, "rescue", "rescue-0")

    report = await read_status(cluster)

    assert report["answer"] == "Several controllers serve the eviction webhook."
    assert "karpenter/rescue-0" in report["problems"][0]["cause"]


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        (["--webhook-port=1"], "--webhook-port needs --webhook"),
        (["--webhook-url=https://127.0.0.1", "--webhook-name=a"], "cannot be combined"),
        *(
            ([f"--webhook-url={url}"], "use https://HOST")
            for url in ("http://127.0.0.1", "https://", "https://127.0.0.1/a", "https://[::1]:a")
        ),
    ],
)
def test_a_wrong_flag_is_named(flags, message, tmp_path):
    result = CliRunner().invoke(main, ["run", f"--kubeconfig={tmp_path}/missing", *flags])

    assert result.exit_code == 2
    assert message in result.output
