"""Performs all runs at once on one real control plane, beside real Karpenter."""

import asyncio
import shutil
import tempfile
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from random import Random

from tests.promise import manifests
from tests.promise.bad_days import create_run
from tests.promise.cases import FIXED_BAD_DAYS, FIXED_CASES, generate, is_feasible
from tests.promise.judge import Runs
from tests.promise.observer import Observer
from tests.promise.owners import OwnerCase
from tests.promise.rulings import RecordedRulings
from tests.promise.runs import POLL_S, BadDayTimes, Cluster, SetupError, in_background
from tests.support.e2e.argo_rollouts import run_argo_rollouts
from tests.support.e2e.beside import run_beside
from tests.support.e2e.karpenter import NAMESPACE, NODE_CLASS, karpenter_cluster
from unmoor.app.connect import connect
from unmoor.model import kinds, names
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import ApiError

CASE_COUNT = 30
LIFETIME_S = 720
MAX_EXPIRING_REPLICAS = 2
"""unmoor has only the last quarter of so short a lifetime, which is too little to move more."""
PATIENCE_S = 420
BAD_DAYS = BadDayTimes(short_s=45, long_s=540, max_wait_s=300)
SETTINGS = manifests.SETTINGS | {
    "unmoor.driftBakeTime": "10s",
    "unmoor.maxWait": f"{BAD_DAYS.max_wait_s}s",
    "timing.surgeTimeout": "90s",
    "timing.workloadRecoveryTimeout": "90s",
}
FIXED = (*FIXED_CASES, *(replace(case, max_wait="set") for case in FIXED_BAD_DAYS[:4]))
DRAWN_BAD_DAYS = 10
FEATURE_GATES = ("MaxUnavailableStatefulSet",)


def generate_cases(seed):
    rng = Random(seed)
    drawn = [case for case in generate(seed, can_run) if case not in {*FIXED, *FIXED_BAD_DAYS}]
    bad_days = [case for case in drawn if case.is_bad_day and not may_open_breaker(case)]
    good_days = [case for case in drawn if not case.is_bad_day]
    return [
        *FIXED,
        *rng.sample(bad_days, DRAWN_BAD_DAYS),
        *rng.sample(good_days, CASE_COUNT - len(FIXED) - DRAWN_BAD_DAYS),
    ]


def may_open_breaker(case):
    """Return whether a pod may be evicted, and its successor fail for longer than the timeouts.

    Two such workloads open a circuit breaker for the whole cluster, which would stop all runs.
    """
    if not case.lasts_days:
        return False
    if case.quota != "none" or case.has_deadline:
        return True
    keeps_all = case.strategy == "unavailable-0" or (
        case.strategy == "default" and case.replicas < 4
    )
    is_plain = (case.tolerates, case.placement) == (
        "none",
        "none",
    ) and case.volume != "ReadWriteOnce"
    surges = case.is_deployment and keeps_all and is_plain
    return (case.cause != "none" and not surges) or (
        case.origin == "image" and case.neighbours != "none"
    )


def can_run(values):
    is_large = values.get("replicas", 1) > MAX_EXPIRING_REPLICAS
    if is_large and values.get("method") == "expiration":
        return False
    if values.get("mode") == "standalone" or values.get("max_wait") == "auto":
        return False
    return is_feasible(values)


def needs_argo_rollouts(cases):
    return any(isinstance(case, OwnerCase) and case.is_rollout for case in cases.values())


def run_cases(cases, report):
    # unmoor itself never addresses a ResourceQuota, so its client does not know the kind.
    kinds.ADDRESSABLE_KINDS[manifests.QUOTAS.kind] = manifests.QUOTAS
    directory = Path(tempfile.mkdtemp(prefix="unmoor-promise-"))
    report.print(f"The logs are in {directory}, which is kept after a failure.")
    cluster = karpenter_cluster(directory, type_names=manifests.TYPES, feature_gates=FEATURE_GATES)
    with cluster as karpenter, run_beside(karpenter) as beside, ExitStack() as stack:
        if needs_argo_rollouts(cases):
            stack.enter_context(run_argo_rollouts(karpenter.plane, directory / "argo-rollouts.log"))
        beside.configure(SETTINGS, is_fast=False)
        # The first list of a new kind can get a 429, which kubectl retries.
        karpenter.plane.get("disruptions")
        asyncio.run(run_all(karpenter, cases, report, _run_case))
    if not report.failed:
        shutil.rmtree(directory)


async def run_all(karpenter, cases, report, run_case):
    clock = SystemClock()
    longest_first = sorted(
        cases.items(),
        key=lambda item: (
            item[1].method != "expiration",
            not item[1].lasts_days,
            -item[1].replicas,
        ),
    )
    async with connect(str(karpenter.plane.kubeconfig), "", clock) as api:
        observer = Observer(api, clock, RecordedRulings())
        cluster = Cluster(
            api, clock, observer, NODE_CLASS, LIFETIME_S, PATIENCE_S, BAD_DAYS, NAMESPACE
        )
        cluster.has_argo_rollouts = needs_argo_rollouts(cases)
        async with (
            in_background(observer.run()),
            in_background(observer.feed_judge(has_rollouts=cluster.has_argo_rollouts)),
            in_background(_taint_cordoned_nodes(cluster)),
            in_background(_fail_if_exited(karpenter, clock)),
            asyncio.TaskGroup() as tasks,
        ):
            for number, case in longest_first:
                tasks.create_task(run_case(cluster, number, case, report))


async def _fail_if_exited(karpenter, clock):
    while karpenter.process.poll() is None:
        await clock.sleep(POLL_S)
    raise RuntimeError(f"Karpenter has exited; see {karpenter.log_file}")


async def _taint_cordoned_nodes(cluster):
    """Stand in for the node lifecycle controller, which this control plane leaves out.

    Without the taint, Karpenter expects Pending pods on a cordoned node and launches no other.
    """
    taint = {"key": names.UNSCHEDULABLE, "effect": "NoSchedule"}
    while True:
        histories = cluster.observer.histories.values()
        nodes = {name: node for history in histories for name, node in history.nodes.items()}
        for name, node in nodes.items():
            taints = node["spec"].get("taints", [])
            others = [other for other in taints if other["key"] != taint["key"]]
            is_cordoned = bool(node["spec"].get("unschedulable"))
            if is_cordoned == (others == taints):
                version = {"resourceVersion": node["metadata"]["resourceVersion"]}
                patch = {
                    "metadata": version,
                    "spec": {"taints": [*others, taint] if is_cordoned else others},
                }
                with suppress(ApiError):  # The next pass retries after a conflict.
                    await cluster.api.patch(kinds.NODES.ref(name), patch)
        await cluster.clock.sleep(POLL_S)


async def _run_case(cluster, number, case, report):
    runs = [create_run(cluster, case, actor, f"case-{number}-{actor}") for actor in Runs._fields]
    try:
        measurements = await asyncio.gather(*(run.perform() for run in runs))
    except (SetupError, ExceptionGroup) as error:
        report.add_error(number, case, error)
    else:
        report.add(number, case, Runs(*measurements))
