"""Measures the drains of other clients on a real control plane, without and with the webhook.

Each seed draws ten workloads that share one node of a pool that is not adopted. Real kubectl or
real Karpenter drains that node, and Karpenter launches the next one. The runs mostly wait, so all
seeds and drainers run at once. The webhook sees every drain, so the runs without it come first.
"""

import asyncio
import json
import os
import shutil
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial
from random import Random
from statistics import mean

from tests.bench.harness import ROOT, Benchmark, Figure
from tests.promise import manifests, real
from tests.promise.bad_days import RunWithNeighbours
from tests.promise.drainers import DRAINERS, KUBECTL_DRAIN, DrainerCase, DrainerRun, RealDrainerRun
from tests.promise.webhook import run_webhook
from tests.support.controlplane import binaries_or_skip
from tests.support.e2e.karpenter import NODE_CLASS, karpenter_cluster

NAME = "external-drains"
LOGS = ROOT / ".benchmarks" / NAME
"""The logs of the last run, which show why a workload fell below its floor."""
ACTORS = ("alone", "webhook")
DEPLOYMENT_REPLICAS = (1, 1, 2, 2, 3, 5)
STATEFUL_SET_REPLICAS = (2, 3)
"""A StatefulSet with one replica goes down in its own update too, so it would show nothing."""
DEPLOYMENTS, STATEFUL_SETS = 8, 2
START_TIMES_S = (5, 15, 30)
PODS_PER_NODE = 64
"""All pods of a seed fit on one node."""
REGISTRATION_S = 30
"""The kubelet then takes another 5 to 15 seconds to make the node ready."""
BELOW_FLOOR, DOWN, TIME = "workloads below their floor", "workloads that went down", "time"


@dataclass(frozen=True)
class SharedNodeCase(DrainerCase):
    others: tuple[DrainerCase, ...] = ()

    def list_neighbours(self):
        return {str(index): case for index, case in enumerate(self.others)}


class SharedNodeRun(DrainerRun, RunWithNeighbours):
    def _list_pods(self):
        return [pod for workload in self.workloads for pod in workload.history.pods.values()]

    async def _create_workloads(self):
        for case, ref, _ in self.workloads:
            for manifest in manifests.build_application(case, ref.name, self.name):
                await self.api.create(*manifest)


class RealSharedNodeRun(RealDrainerRun, SharedNodeRun):
    pass


def generate_case(seed, drainer):
    """Every drainer gets the same workloads. Half of the replicated ones have a PDB, on average."""
    rng = Random(f"{NAME}/{seed}")

    def draw(kind, sizes):
        replicas = rng.choice(sizes)
        return SharedNodeCase(
            kind=kind,
            replicas=replicas,
            pdb=rng.choice(("none", "max-1")) if replicas > 1 else "none",
            start_s=rng.choice(START_TIMES_S),
            pods_per_node=PODS_PER_NODE,
            method=drainer,
        )

    first, *others = (
        *(draw("Deployment", DEPLOYMENT_REPLICAS) for _ in range(DEPLOYMENTS)),
        *(draw("StatefulSet/OrderedReady", STATEFUL_SET_REPLICAS) for _ in range(STATEFUL_SETS)),
    )
    return replace(first, others=tuple(others))


def compute_floor(case):
    """Kubernetes' default maxUnavailable is 25%, rounded down, and 1 for a StatefulSet."""
    return case.replicas - (case.replicas // 4 if case.is_deployment else 1)


def summarize(case, result):
    measured = zip((case, *case.others), (result, *result.neighbours.values()), strict=True)
    return {
        "workloads": [
            {
                "floor": compute_floor(own),
                "fewest": measurement.fewest_available,
                "losses": [(round(x.after_s), x.node, x.available) for x in measurement.losses],
            }
            for own, measurement in measured
        ],
        "duration_s": result.duration_s,
        "has_finished": result.has_finished,
        "load": os.getloadavg()[0],
    }


def run(size):
    seeds = size.drains_seeds.split(",")
    cases = dict(enumerate(generate_case(seed, d) for d in DRAINERS for seed in seeds))
    raw = {drainer: {actor: [] for actor in ACTORS} for drainer in DRAINERS}
    shutil.rmtree(LOGS, ignore_errors=True)
    LOGS.mkdir(parents=True)
    with karpenter_cluster(LOGS, type_names=manifests.TYPES, speed=1) as karpenter:
        plane = karpenter.plane
        kubectl = (binaries_or_skip() / "kubectl", f"--kubeconfig={plane.kubeconfig}")
        kubectl += (f"--cache-dir={LOGS}/kubectl-cache",)
        delay = json.dumps({"spec": {"nodeRegistrationDelay": f"{REGISTRATION_S}s"}})
        plane.kubectl("patch", NODE_CLASS["kind"], NODE_CLASS["name"], "--type=merge", "-p", delay)
        # The first list of a new kind can get a 429, which kubectl retries.
        plane.get("disruptions")

        async def perform(actor, cluster, number, case, _report):
            drain = RealSharedNodeRun(cluster, case, actor, f"case-{number}-{actor}", kubectl)
            result = await drain.perform()
            print(f"  {case.method}, {actor}: ended after {result.duration_s:.0f} s", flush=True)
            raw[case.method][actor].append(summarize(case, result))

        for actor in ACTORS:
            with run_webhook(plane) if actor == "webhook" else nullcontext():
                asyncio.run(real.run_all(karpenter, cases, None, partial(perform, actor)))
    return raw


def read(raw):
    seeds = raw[KUBECTL_DRAIN]["alone"]
    yield Figure("seeds", len(seeds), "")
    yield Figure("workloads", sum(len(run["workloads"]) for run in seeds), "")
    for drainer, actors in raw.items():
        for actor, runs in actors.items():
            prefix = f"{drainer}, {actor}"
            workloads = [workload for run in runs for workload in run["workloads"]]
            below = sum(workload["fewest"] < workload["floor"] for workload in workloads)
            yield Figure(f"{prefix}: {BELOW_FLOOR}", below, "")
            yield Figure(f"{prefix}: {DOWN}", sum(not w["fewest"] for w in workloads), "")
            yield Figure(f"{prefix}: {TIME}", mean(run["duration_s"] for run in runs), "s")
    runs = [run for actors in raw.values() for runs in actors.values() for run in runs]
    yield Figure("mean load", mean(run["load"] for run in runs), "")
    unfinished = sum(not run["has_finished"] for run in runs)
    yield Figure("drains that did not finish", unfinished, "", counts_errors=True)


BENCHMARK = Benchmark(NAME, run, read)
