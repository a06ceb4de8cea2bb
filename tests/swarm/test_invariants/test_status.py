"""The swarm's judge of ``unmoor status``, with the real report and with planted bugs."""

import pytest
from msgspec.structs import replace

from tests.invariants import status
from tests.support.sim.simulated_cluster import CONFIG_MAP, POOL, STANDALONE, with_cluster
from tests.swarm.status import read_snapshot, summarize
from unmoor.analysis.status.report import build_status
from unmoor.analysis.status.schema import ProblemKind, SetupProblem
from unmoor.model import kinds, names
from unmoor.sim import fixtures
from unmoor.sim.apiserver.pod_admission import REFUSE_PODS
from unmoor.snapshot.setup import get_setup

pytestmark = pytest.mark.slow
WEB = kinds.DEPLOYMENTS.ref("web", "default")


async def start(cluster):
    cluster.add_pool(disruption={"consolidateAfter": "Never"})
    cluster.deploy(replicas=2)
    await cluster.start()
    await cluster.until(lambda: cluster.count_ready() == 2)


async def judge(cluster, duration_s, bugs):
    """Return the violated invariants by bug. Each bug edits the report before it is judged."""
    violated = {name: set() for name in bugs}

    def build_checker(name):
        async def read_status():
            snapshot = await read_snapshot(cluster.env)
            report = build_status(snapshot.store, snapshot.moment, get_setup(snapshot))
            # The test's controller has no Lease, which would explain any node of its pool.
            problems = tuple(problem for problem in report.problems if not problem.pools)
            return summarize(bugs[name](replace(report, problems=problems)))

        return status.StatusChecker(
            cluster.truth, read_status, lambda invariant, _: violated[name].add(invariant)
        )

    checkers, end_s = [build_checker(name) for name in bugs], cluster.now_s() + duration_s
    while cluster.now_s() < end_s:
        await cluster.run_for(status.SAMPLE_INTERVAL_S + 1)
        for checker in checkers:
            await checker.sample()
    return violated


def keep_a_pod_pending(cluster):
    cluster.server.patch(WEB, {"spec": {"template": {"spec": {"nodeSelector": {"disk": "ssd"}}}}})


def keep_pods_of_operators_pending(cluster):
    """The status names only the custom resources, which the server does not store."""
    pod = fixtures.pod_template("db0", {}, nodeSelector={"disk": "ssd"})
    single_set = fixtures.workload(kinds.STATEFUL_SETS, "db0", "default", pod, serviceName="db0")
    for kind, name, (ref, body) in (
        ("Cluster", "db", single_set),
        ("Cluster", "queue", fixtures.manifest(kinds.PODS, "queue-0", pod["spec"], "default")),
        ("StatefulSet", "cache", fixtures.manifest(kinds.PODS, "cache-0", pod["spec"], "default")),
    ):
        owner = {"apiVersion": "example.com/v1", "kind": kind, "name": name, "uid": name}
        body["metadata"]["ownerReferences"] = [owner | {"controller": True}]
        cluster.create((ref, body))


def refuse_pods(cluster):
    cluster.annotate(WEB, {REFUSE_PODS: "a webhook denies it"})
    cluster.scale("web", 4)


def misspell_the_class(cluster):
    cluster.server.patch(POOL, {"spec": {"template": {"spec": {"nodeClassRef": {"name": "x"}}}}})


def drift_while_paused(cluster):
    cluster.annotate(POOL, {names.PAUSED: "true"})
    cluster.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": {"a": "b"}}}}})


def misspell_a_setting(cluster):
    cluster.server.patch(CONFIG_MAP, {"data": {"unmoor.pause": "true"}})


@pytest.mark.parametrize(
    "incident",
    [
        keep_a_pod_pending,
        keep_pods_of_operators_pending,
        refuse_pods,
        misspell_the_class,
        drift_while_paused,
        misspell_a_setting,
    ],
)
@with_cluster(STANDALONE)
async def test_a_status_that_omits_a_lasting_symptom_is_caught(cluster, incident):
    await start(cluster)
    bugs = {"none": lambda r: r, "silent": lambda r: replace(r, problems=(), holds=())}

    incident(cluster)
    second_check_s = status.AFTER_HOLD_S if incident is drift_while_paused else 0
    violated = await judge(cluster, status.LASTING_S + second_check_s + 90, bugs)

    assert violated == {"none": set(), "silent": {status.LISTS_SYMPTOMS}}


@with_cluster(STANDALONE)
async def test_a_false_alarm_is_caught(cluster):
    await start(cluster)
    alarm = SetupProblem(ProblemKind.PENDING, "2 pods are Pending", "")
    bugs = {"none": lambda r: r, "alarm": lambda r: replace(r, problems=(alarm,))}

    violated = await judge(cluster, 60, bugs)

    assert violated == {"none": set(), "alarm": {status.LISTS_NOTHING_ELSE}}


@pytest.mark.parametrize(("max_unavailable", "is_healthy"), [(1, True), (0, False)])
@with_cluster(STANDALONE)
async def test_a_cordon_is_healthy_unless_a_pdb_blocks_its_drain(
    cluster, max_unavailable, is_healthy
):
    await start(cluster)
    cluster.create(fixtures.pdb("web", "default", "web", maxUnavailable=max_unavailable))
    node = kinds.NODES.ref(cluster.pods()[0].node_name)

    cluster.server.patch(node, {"spec": {"unschedulable": True}})

    assert await judge(cluster, 30, {"none": lambda r: r}) == {"none": set()}
    assert status.is_healthy(cluster.truth) is is_healthy
