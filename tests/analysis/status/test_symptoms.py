"""The headline of ``unmoor status`` while incidents happen in a simulated cluster."""

import pytest

from tests.support.sim.simulated_cluster import (
    BESIDE_MODEL,
    CONFIG_MAP,
    POOL,
    STANDALONE,
    with_cluster,
)
from tests.swarm.status import StatusReader, read_snapshot
from unmoor.analysis.explain.pod import explain_pod
from unmoor.analysis.explain.setup import add_problems
from unmoor.analysis.rollout.status import get_status
from unmoor.analysis.status.report import build_status
from unmoor.app.ui.status_cache import build_overview
from unmoor.model import kinds, names
from unmoor.model.cluster import SIMULATED_CLOUD_CONFIG
from unmoor.model.moment import MINUTE, rfc3339_micro
from unmoor.reports.render.status_text import format_status
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures
from unmoor.sim.apiserver.pod_admission import POD_QUOTA, REFUSE_PODS
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.node.pod_start import START_SECONDS, STUCK
from unmoor.snapshot.setup import get_setup

pytestmark = pytest.mark.slow
WEB = kinds.DEPLOYMENTS.ref("web", "default")
LEASE = kinds.LEASES.ref(names.CONTROLLER_LEASE, CONFIG_MAP.namespace)
STARTUP_TAINT = {"key": "example.com/agent-not-ready", "effect": "NoSchedule"}


async def start(cluster):
    cluster.add_pool(disruption={"consolidateAfter": "Never"})
    cluster.deploy(replicas=4, cpu="1")
    await cluster.start()
    await cluster.until(lambda: cluster.count_ready() == 4)
    await cluster.run_for(5)


async def read(cluster):
    """The test's controller runs without leader election, so its Lease is written here."""
    renewed = rfc3339_micro(cluster.env.clock.now().wall)
    spec = {"holderIdentity": "unmoor_1", "leaseDurationSeconds": 15, "renewTime": renewed}
    if not cluster.server.has(LEASE):
        cluster.server.create(LEASE, {"metadata": {"name": LEASE.name}, "spec": {}})
    cluster.server.patch(LEASE, {"spec": spec})
    snapshot = await read_snapshot(cluster.env)
    return snapshot, build_status(snapshot.store, snapshot.moment, get_setup(snapshot))


def get_screen(snapshot, report):
    return format_status(report, snapshot.moment.wall, "the cluster")


def edit_pods(cluster, **fields):
    cluster.server.patch(WEB, {"spec": {"template": fields}})


def edit_pool(cluster, **template):
    cluster.server.patch(POOL, {"spec": {"template": template}})


def exhaust_capacity(cluster):
    meta = {"name": SIMULATED_CLOUD_CONFIG.name}
    cluster.server.create(
        SIMULATED_CLOUD_CONFIG, {"metadata": meta, "data": {"unavailable": "* * *"}}
    )


def scale_up_without_capacity(cluster):
    exhaust_capacity(cluster)
    cluster.scale("web", 20)


def drift_without_capacity(cluster):
    exhaust_capacity(cluster)
    edit_pool(cluster, metadata={"labels": {"edition": "2"}})


def misspell_the_class(cluster):
    edit_pool(cluster, spec={"nodeClassRef": {"name": "defualt"}})


def reach_the_limits(cluster):
    cluster.server.patch(POOL, {"spec": {"limits": {"cpu": "8"}}})
    cluster.scale("web", 20)


def keep_new_nodes_tainted(cluster):
    edit_pool(cluster, spec={"startupTaints": [STARTUP_TAINT]})
    cluster.scale("web", 20)


def select_no_node(cluster):
    edit_pods(cluster, spec={"nodeSelector": {"disk": "ssd"}})


def mount_a_missing_claim(cluster):
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
    edit_pods(cluster, spec={"volumes": [volume]})


def name_a_missing_scheduler(cluster):
    edit_pods(cluster, spec={"schedulerName": "volcano"})


def deploy_a_missing_image(cluster):
    edit_pods(cluster, metadata={"annotations": {STUCK: "ImagePullBackOff"}})


def deploy_a_crash(cluster):
    edit_pods(cluster, metadata={"annotations": {STUCK: "CrashLoopBackOff"}})


def fill_the_quota(cluster):
    cluster.annotate(WEB, {POD_QUOTA: "4"})
    cluster.scale("web", 5)


def refuse_a_database(cluster):
    cluster.annotate(kinds.NAMESPACES.ref("default"), {REFUSE_PODS: "a webhook denies it"})
    template = fixtures.pod_template("db", {}, containers=[{"name": "db", "image": "db"}])
    cluster.create(fixtures.workload(kinds.STATEFUL_SETS, "db", "default", template, replicas=1))


def misspell_settings(cluster):
    data = {"unmoor.maxDisruptedNodes": "ten", "unmoor.pause": "true"}
    cluster.configure()
    cluster.server.patch(CONFIG_MAP, {"data": data})


INCIDENTS = {
    scale_up_without_capacity: ("of 20 pods ready", "are Pending", "insufficient capacity"),
    drift_without_capacity: ("Launches of NodePool default fail", "found no capacity"),
    misspell_the_class: ("NodePool default is not ready", "defualt does not exist"),
    reach_the_limits: ("are Pending", "is limited to 8"),
    keep_new_nodes_tainted: ("are Pending", "startup taint example.com/agent-not-ready"),
    select_no_node: ("of Deployment default/web are Pending", "disk"),
    mount_a_missing_claim: ("of Deployment default/web are Pending", "claim not found"),
    name_a_missing_scheduler: ("are Pending", "scheduler volcano"),
    deploy_a_missing_image: ("Deployment default/web", "ImagePullBackOff for the image app"),
    deploy_a_crash: ("Deployment default/web", "CrashLoopBackOff"),
    fill_the_quota: ("has 4 of 5 pods ready", "exceeded quota"),
    refuse_a_database: ("StatefulSet default/db has no ready pod", "refused"),
    misspell_settings: ("is misconfigured", "unmoor.maxDisruptedNodes", "unmoor.pause"),
}


@pytest.mark.parametrize("incident", INCIDENTS, ids=lambda incident: incident.__name__)
@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_the_first_three_lines_show_the_symptom_and_its_cause(cluster, incident):
    await start(cluster)

    incident(cluster)
    await cluster.run_for(6 * MINUTE)

    snapshot, report = await read(cluster)
    lines = get_screen(snapshot, report)
    assert [text for text in INCIDENTS[incident] if text not in " ".join(lines[:3])] == []
    assert len(lines) < 40
    page = build_overview(cluster.view.freeze(), cluster.env.clock.now(), "catalog")
    assert len(page["problems"]) == len(report.problems)
    assert INCIDENTS[incident][0] in page["answer"]


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_an_ordinary_scale_up_and_deploy_are_no_problems(cluster):
    await start(cluster)

    cluster.scale("web", 12)
    edit_pods(cluster, metadata={"annotations": {START_SECONDS: "100"}})

    for _ in range(6):
        await cluster.run_for(70)
        assert (await read(cluster))[1].problems == ()


@pytest.mark.parametrize("incident", [scale_up_without_capacity, reach_the_limits])
@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_pod_that_gets_no_node_is_not_called_schedulable(cluster, incident):
    await start(cluster)

    incident(cluster)
    await cluster.run_for(MINUTE)

    snapshot, _ = await read(cluster)
    explanation = explain_pod(
        snapshot.store, snapshot.moment, snapshot.store.pods_without_node()[-1]
    )
    assert "can be scheduled" not in explanation.answer
    assert INCIDENTS[incident][-1] in explanation.because[0].message


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_rollout_has_no_end_while_its_launches_fail(cluster):
    await start(cluster)

    drift_without_capacity(cluster)
    await cluster.run_for(2 * MINUTE)

    snapshot, report = await read(cluster)
    rollout = get_status(snapshot.store, snapshot.moment, snapshot.store.node_pool(POOL.name))
    assert (rollout.estimated_end, "found no capacity" in rollout.cause) == (None, True)
    assert "needs no action" not in " ".join(get_screen(snapshot, report))

    cluster.server.delete(SIMULATED_CLOUD_CONFIG)
    await cluster.until(lambda: "Deleting" in cluster.phases(), 30 * MINUTE)

    assert (await read(cluster))[1].problems == ()


@with_cluster(STANDALONE)
async def test_the_swarm_reads_the_warnings_of_the_simulated_controllers(cluster):
    reader = StatusReader(cluster.env)

    refuse_a_database(cluster)
    await cluster.run_for(3 * MINUTE)

    [problem] = (cause for cause in (await reader.read()).problems if "StatefulSet" in cause)
    assert "a webhook denies it" in problem


@with_cluster(BESIDE_MODEL)
async def test_pods_wait_because_karpenter_has_stopped(cluster):
    await start(cluster)

    await cluster.karpenter.kill()
    cluster.scale("web", 20)
    await cluster.run_for(3 * MINUTE)

    snapshot, report = await read(cluster)
    view, moment = snapshot.store, snapshot.moment
    headline = " ".join(get_screen(snapshot, report)[:3])
    assert "are Pending, because Karpenter is not running" in headline
    page = build_overview(cluster.view.freeze(), cluster.env.clock.now(), "catalog")
    assert page["answer"] == report.answer
    pod = view.pods_without_node()[-1]
    explanation = explain_pod(view, moment, pod)
    explanation = add_problems(explanation, pod, view, moment, get_setup(snapshot))
    assert "Karpenter is not running" in explanation.answer


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_halt_for_a_startup_taint_is_not_cut_off_or_repeated(cluster):
    await start(cluster)
    cluster.configure(timing__replacementTimeout="1m")

    edit_pool(cluster, spec={"startupTaints": [STARTUP_TAINT]})
    await cluster.until(lambda: "Cancelled" in cluster.phases())

    snapshot, report = await read(cluster)
    lines = get_screen(snapshot, report)
    assert report.answer.startswith("The rollout of pool default is halted")
    assert report.answer.count("(") == report.answer.count(")")
    assert STARTUP_TAINT["key"] in " ".join(lines[:3])
    assert " ".join(lines[3:]).count(STARTUP_TAINT["key"]) == 1


def taint_the_template(cluster, _turn):
    edit_pool(cluster, spec={"taints": [{"key": "team", "value": "ml", "effect": "NoSchedule"}]})


def misspell_the_architecture(cluster, _turn):
    wrong = {"key": "kubernetes.io/arch", "operator": "In", "values": ["x86_64"]}
    edit_pool(cluster, spec={"requirements": [wrong]})


def misspell_the_instance_type(cluster, _turn):
    wrong = {"key": names.INSTANCE_TYPE, "operator": "In", "values": ["m5.larg"]}
    edit_pool(cluster, spec={"requirements": [wrong]})


def misspell_the_family(cluster, _turn):
    wrong = {"key": names.INSTANCE_FAMILY, "operator": "In", "values": ["m55"]}
    edit_pool(cluster, spec={"requirements": [wrong]})


def delete_the_commands(cluster, _turn):
    edit_pool(cluster, metadata={"labels": {"edition": "2"}})
    for command in cluster.view.sorted(kinds.DISRUPTIONS):
        cluster.server.delete(kinds.DISRUPTIONS.ref(command.name))


def strip_the_taint(cluster, _turn):
    edit_pool(cluster, metadata={"labels": {"edition": "2"}})
    for name in cluster.tainted():
        cluster.server.patch(kinds.NODES.ref(name), {"spec": {"taints": []}})


def rewrite_the_template(cluster, turn):
    edit_pool(cluster, metadata={"labels": {"edition": "ab"[turn // 4 % 2]}})


INTERFERENCE = {
    taint_the_template: ("no command starts", "team"),
    misspell_the_architecture: ("can launch no node", "x86_64"),
    misspell_the_instance_type: ("can launch no node", "m5.larg", "did you mean m5.large?"),
    misspell_the_family: ("no offering matches", "m55"),
    delete_the_commands: ("Disruptions of NodePool default", "were deleted while they ran"),
    strip_the_taint: ("is not replaced", "a program untainted"),
    rewrite_the_template: ("were cancelled", "template of NodePool default has changed again"),
}


@pytest.mark.parametrize("incident", INTERFERENCE, ids=lambda incident: incident.__name__)
@with_cluster(BESIDE_MODEL)
async def test_a_rollout_that_cannot_go_on_is_explained_within_a_minute(cluster, incident):
    await start(cluster)

    for turn in range(18):
        incident(cluster, turn)
        await cluster.run_for(3)

    lines = get_screen(*await read(cluster))
    assert [text for text in INTERFERENCE[incident] if text not in " ".join(lines[:3])] == []
    assert incident is not strip_the_taint or "needs no action" not in " ".join(lines)


@with_cluster(BESIDE_MODEL)
async def test_deleted_commands_are_a_problem_only_while_a_series_lasts(cluster):
    await start(cluster)

    for expected in (0, 1):
        edit_pool(cluster, metadata={"labels": {"edition": "2"}})
        await cluster.until(lambda: cluster.view.all(kinds.DISRUPTIONS))
        delete_the_commands(cluster, 0)
        await cluster.run_for(2)
        assert len((await read(cluster))[1].problems) == expected
    await cluster.until(lambda: "Succeeded" in cluster.phases())

    assert (await read(cluster))[1].problems == ()


def refuse_evictions(call):
    if call.subresource == "eviction":
        raise ApiError(403, "Forbidden", 'cannot create resource "pods/eviction"')


@with_cluster(BESIDE_MODEL, STANDALONE)
async def test_a_refused_eviction_is_a_problem_within_two_minutes(cluster):
    cluster.api = ApiGate(cluster.api, before=refuse_evictions)
    await start(cluster)
    edit_pool(cluster, metadata={"labels": {"image": "next"}})
    await cluster.until(lambda: "pods/eviction" in cluster.events("FailedDraining"), 10 * MINUTE)
    assert (await read(cluster))[1].problems == ()

    await cluster.run_for(110)

    [problem] = (await read(cluster))[1].problems
    assert 'cannot create resource "pods/eviction"' in problem.cause
    assert '"create" pods/eviction' in problem.remedy
