"""``status`` and ``explain`` name what a drain waits for, with or without the webhook."""

import pytest

from tests.invariants.ground_truth import name_of
from tests.support.builders import pod_manifest
from tests.support.sim.webhook_cluster import with_webhook_cluster
from tests.swarm.status import read_snapshot
from unmoor.analysis.explain import workload
from unmoor.analysis.explain.node import explain_node
from unmoor.analysis.explain.pod import explain_pod
from unmoor.analysis.explain.setup import add_problems
from unmoor.analysis.status.report import build_status
from unmoor.drain.clients import waits
from unmoor.model import kinds, names
from unmoor.reports.render.reports import format_explanation
from unmoor.reports.render.status_text import format_status
from unmoor.runtime.ports import DeleteOptions
from unmoor.sim import fixtures
from unmoor.sim.node import pod_start
from unmoor.snapshot.setup import get_setup

pytestmark = pytest.mark.slow
BOTH = pytest.mark.parametrize("has_webhook", [False, True])
PDB = kinds.PDBS.ref("web", "default")


async def start_on_a(cluster, has_webhook, **workload):
    cluster.add_nodes("a")
    cluster.deploy("web", 1, **workload)
    if has_webhook:
        await cluster.start("leader")
    await cluster.settle(1)
    cluster.add_nodes("b")
    return kinds.PODS.ref(name_of(cluster.pods()[0]), "default")


async def read_reports(cluster, pod_ref):
    """Return the status, and the texts of it and of the explanations of the node a and the pod."""
    snapshot = await read_snapshot(cluster.env)
    view, moment, setup = snapshot.store.freeze(), snapshot.moment, get_setup(snapshot)
    status = build_status(view, moment, setup)
    texts = [format_status(status, moment.wall, "")]
    subjects = ((explain_node, view.node("a")), (explain_pod, view.get_by_ref(pod_ref)))
    for explain, subject in subjects:
        report = add_problems(explain(view, moment, subject), subject, view, moment, setup)
        texts.append(format_explanation(report, moment.wall))
    return status, [" ".join(" ".join(lines).split()) for lines in texts]


async def read_remedy(cluster, pod_ref, cause):
    """Check that each report begins with the cause, and return the remedy of the status."""
    status, texts = await read_reports(cluster, pod_ref)
    for text in texts:
        assert cause in text[:320], text
        assert "consolidat" not in text.lower(), text
    held = status.webhook.drains if status.webhook else ()
    return (held or status.problems)[0].remedy


@BOTH
@with_webhook_cluster
async def test_an_idle_cluster_without_pools_gets_no_advice_on_consolidation(cluster, has_webhook):
    pod = await start_on_a(cluster, has_webhook)

    status, texts = await read_reports(cluster, pod)

    assert status.problems == ()
    assert [text for text in texts if "consolidat" in text.lower()] == []
    assert "`unmoor impact a`" in texts[1]


@BOTH
@with_webhook_cluster
async def test_a_pdb_holds_a_bare_pod(cluster, has_webhook):
    await start_on_a(cluster, has_webhook)
    ref, body = kinds.PODS.ref("bare", "default"), pod_manifest("bare", nodeName="a")
    body["metadata"]["labels"] = {"app": "bare"}
    cluster.create((ref, body), fixtures.pdb("web", "default", "bare", minAvailable=1))
    await cluster.run_for(20)
    client = cluster.drain("a", force=True)
    await cluster.run_for(180)

    remedy = await read_remedy(cluster, ref, "pod default/bare is blocked by PDB default/web")

    assert "kubectl delete pod -n default bare" in remedy
    cluster.server.delete(ref)
    await cluster.time(client, timeout_s=60)


@BOTH
@with_webhook_cluster
async def test_a_pdb_holds_an_unready_pod(cluster, has_webhook):
    await start_on_a(cluster, has_webhook)
    broken = {pod_start.STUCK: "CrashLoopBackOff"}
    template = fixtures.pod_template("sick", broken, nodeSelector={names.HOSTNAME: "a"})
    cluster.create(
        fixtures.workload(kinds.DEPLOYMENTS, "sick", "default", template, replicas=1),
        fixtures.pdb("web", "default", "sick", minAvailable=1),
    )
    await cluster.run_for(60)
    [name] = (name_of(pod) for pod in cluster.pods() if name_of(pod).startswith("sick"))
    client = cluster.drain("a")
    await cluster.run_for(180)

    remedy = await read_remedy(cluster, kinds.PODS.ref(name, "default"), "blocked by PDB")

    assert "unhealthyPodEvictionPolicy to AlwaysAllow" in remedy
    cluster.server.patch(PDB, {"spec": {"unhealthyPodEvictionPolicy": "AlwaysAllow"}})
    await cluster.time(client, timeout_s=60)


@pytest.mark.parametrize(("has_webhook", "is_opted_out"), [(0, 0), (1, 0), (1, 1)])
@with_webhook_cluster
async def test_a_pdb_holds_a_replica(cluster, has_webhook, is_opted_out):
    pod = await start_on_a(cluster, has_webhook, kind=kinds.STATEFUL_SETS)
    cluster.create(fixtures.pdb("web", "default", "web", maxUnavailable=0))
    if is_opted_out:
        opt_out = {"metadata": {"annotations": {names.WEBHOOK: "false"}}}
        cluster.server.patch(kinds.NODES.ref("a"), opt_out)
    await cluster.run_for(5)
    client = cluster.drain("a")
    await cluster.run_for(60)

    assert await read_remedy(cluster, pod, "blocked by PDB") == "raise its maxUnavailable"

    cluster.server.patch(PDB, {"spec": {"maxUnavailable": 1}})
    await cluster.time(client, timeout_s=60)


@BOTH
@with_webhook_cluster
async def test_a_finalizer_keeps_a_pod(cluster, has_webhook):
    pod = await start_on_a(cluster, has_webhook)
    cluster.server.patch(pod, {"metadata": {"finalizers": ["example.com/backup"]}})
    client = cluster.drain("a")
    await cluster.run_for(120)

    assert "remove the finalizers" in await read_remedy(cluster, pod, "example.com/backup")

    cluster.server.patch(pod, {"metadata": {"finalizers": None}})
    await cluster.time(client, timeout_s=60)


@BOTH
@with_webhook_cluster
async def test_a_pod_does_not_stop(cluster, has_webhook):
    pod = await start_on_a(cluster, has_webhook, terminationGracePeriodSeconds=3600)
    slow = {"metadata": {"annotations": {"sim.unmoor.dev/stop-seconds": "7200"}}}
    cluster.server.patch(pod, slow)
    client = cluster.drain("a")
    await cluster.run_for(120)

    assert "--grace-period=1" in await read_remedy(cluster, pod, "grace period of 1h")

    await cluster.env.api.delete(pod, DeleteOptions(grace_s=1))
    await cluster.time(client, timeout_s=60)


@with_webhook_cluster
async def test_a_workload_names_the_drain_that_waits_for_it(cluster):
    pod = await start_on_a(cluster, has_webhook=True)
    stuck = {"metadata": {"annotations": {pod_start.STUCK: pod_start.IMAGE_PULL}}}
    cluster.server.patch(kinds.DEPLOYMENTS.ref("web", "default"), stuck)
    cluster.drain("a")
    await cluster.run_for(60)
    await read_remedy(cluster, pod, "ImagePullBackOff")

    snapshot = await read_snapshot(cluster.env)
    view, name = snapshot.store.freeze(), workload.WorkloadName("deployment", "default", "web")
    pods = workload.group_pods(view)[name]
    state = workload.read_state(view, snapshot.moment, get_setup(snapshot), pods)
    report = workload.explain_workload(name, state, (), ())

    assert (report.outcome, report.facts["pods"]) == ("blocking", "1 of 2 ready")
    assert "ImagePullBackOff" in report.because[0].message


@with_webhook_cluster
async def test_unmoor_drain_waits_for_a_floor_without_the_webhook(cluster):
    pod = await start_on_a(cluster, has_webhook=False)
    cluster.cordon("a")
    await cluster.run_for(5)
    now = cluster.env.clock.now().wall
    stored = {"Deployment default/web": waits.Wait(now, asked_at=now, is_held=True)}
    node = (await read_snapshot(cluster.env)).store.node("a")
    annotations = waits.build_annotations(node, stored)
    cluster.server.patch(kinds.NODES.ref("a"), {"metadata": {"annotations": annotations}})

    remedy = await read_remedy(cluster, pod, "until its replacement is ready")

    assert remedy.endswith("`unmoor drain --ignore-floors`")


@with_webhook_cluster
async def test_a_pod_is_pending_because_every_node_is_cordoned(cluster):
    await start_on_a(cluster, has_webhook=False)
    cluster.cordon("b")
    await cluster.time(cluster.drain("a"))
    await cluster.run_for(600)

    status, _ = await read_reports(cluster, kinds.PODS.ref(name_of(cluster.pods()[0]), "default"))

    assert "only cordoned nodes have room (a, b)" in status.answer
