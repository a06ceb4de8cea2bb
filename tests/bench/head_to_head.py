"""Consolidates one cluster twice on real control planes: with Karpenter, and with unmoor beside it.

make bench BENCH="head-to-head --real-minutes 10"

Karpenter provisions the cluster with consolidation off, and the Deployments are scaled down at
random. Both runs start from a copy of that etcd database, and run at the same time, so they share
the machine's load. Both controllers have their default settings. The logs stay in
``.benchmarks/head-to-head``. It needs a whole core: on a busier machine Karpenter loses its Lease.
"""

import asyncio
import json
import os
import shutil
import sys
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack, ExitStack, contextmanager
from pathlib import Path
from random import Random
from typing import Any

from tests.bench import policies
from tests.bench.harness import ROOT, Benchmark, BenchSize, Figure
from tests.bench.instruments import cpu_s, memory_mb
from tests.bench.projected_cluster import get_node_price
from tests.support.controlplane import ControlPlane, NodeMonitor
from tests.support.e2e.beside import Beside, get_phase
from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.karpenter import (
    NO_LEADER_ELECTION,
    TYPES,
    Karpenter,
    deployment,
    node_pool,
    requirement,
)
from tests.support.e2e.random_clusters.real_runs import dump
from tests.support.e2e.watching import watch
from tests.support.real_time import eventually
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.model import kinds, names
from unmoor.model.core.pod import Pod
from unmoor.runtime.cache.store import Store
from unmoor.sim.traces.generator import Trace

DIRECTORY = ROOT / ".benchmarks" / "head-to-head"
POOL = "default"
DEPLOYMENTS_PER_NODE = 0.7
CPU_CHOICES = (0.1, 0.1, 0.25, 0.25, 0.25, 0.5, 0.5, 0.5, 0.5, 1, 1, 1, 2, 2, 4, 8)
CLIENT_LIMITS = ("--kube-api-qps=1000", "--kube-api-burst=1000")
LONG_GRACE = NodeMonitor(grace_s=7200, startup_grace_s=7200)
"""A late heartbeat on a busy machine must not evict pods."""
SAMPLE_S, POLL_S, SETTLE_S, SETUP_LIMIT_S = 0.5, 3, 20, 900
CONSOLIDATE = {"consolidationPolicy": "WhenEmptyOrUnderutilized", "consolidateAfter": "0s"}
RUNS = ALONE, BESIDE = policies.DEFAULT_PAIR.runs
START = "start"
"""The key of the dump of Karpenter's cluster at the start of a run, for ``calibration``."""


def build_workload(name: str, rng: Random) -> Iterator[dict[str, Any]]:
    """Yield a Deployment with random requests and constraints, and perhaps its PDB."""
    cpu, selector = rng.choice(CPU_CHOICES), {"matchLabels": {"app": name}}
    workload = deployment(name, pool=POOL, replicas=rng.randint(2, 19), cpu=str(cpu))
    pod = workload["spec"]["template"]["spec"]
    memory_mi = min(max(round(cpu * 1024 * rng.choice((1, 2, 4, 8))), 128), 32 * 1024)
    pod["containers"][0]["resources"]["requests"]["memory"] = f"{memory_mi}Mi"
    if rng.random() < 0.5:
        pod["nodeSelector"][names.CAPACITY_TYPE] = names.ON_DEMAND
    if (draw := rng.random()) < 0.15:
        spread = {"maxSkew": 1, "topologyKey": names.ZONE, "whenUnsatisfiable": "DoNotSchedule"}
        pod["topologySpreadConstraints"] = [spread | {"labelSelector": selector}]
    elif draw < 0.25:
        terms = [{"topologyKey": names.HOSTNAME, "labelSelector": selector}]
        pod["affinity"] = {
            "podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}
        }
    yield workload
    if rng.random() < 0.1:
        pdb = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name}}
        yield pdb | {"spec": {"maxUnavailable": 1, "selector": selector}}


def build_fixed_objects() -> Iterator[dict[str, Any]]:
    """Yield a spot and on-demand NodePool that does not consolidate yet, and a DaemonSet."""
    idle = {"consolidateAfter": "Never", "budgets": [{"nodes": "100%"}]}
    pool = node_pool(POOL, disruption=idle)
    pool["spec"]["template"]["spec"]["requirements"][-1] = requirement(
        names.CAPACITY_TYPE, names.ON_DEMAND, names.SPOT
    )
    yield pool
    agent = deployment("agent", pool=POOL, cpu="100m") | {"kind": "DaemonSet"}
    del agent["spec"]["replicas"]
    yield agent


@contextmanager
def run_cluster(
    directory: Path, *, database: Path | None = None, trace: Trace | None = None, speed: int = 1
) -> Iterator[Karpenter]:
    """Run a control plane with hollow kubelets, on a copy of ``database`` if one is given.

    With a ``trace``, Karpenter has its instance types and prices.
    """
    directory.mkdir(parents=True)
    if database is not None:
        shutil.copytree(database, directory / "etcd")
    limits = dict.fromkeys(("kube-controller-manager", "kube-scheduler"), CLIENT_LIMITS)
    with ControlPlane(directory=directory, extra_args=limits, node_monitor=LONG_GRACE) as plane:
        karpenter = Karpenter(plane)
        if trace:
            karpenter.catalog = trace.catalog
        karpenter.install(trace.profile.instance_types if trace else TYPES)
        command = [UNMOOR, "sim", "nodes", f"--kubeconfig={plane.kubeconfig}", f"--speed={speed}"]
        kubelets = plane.spawn(command, directory / "kubelets.log")
        try:
            yield karpenter
        finally:
            karpenter.stop()
            kubelets.kill()
            kubelets.wait()


@contextmanager
def run_copies(
    database: Path, trace: Trace | None = None, pair: policies.Pair = policies.DEFAULT_PAIR
) -> Iterator[tuple[dict[str, Karpenter], Beside]]:
    """Run two copies of a cluster, with unmoor in one. Logs go next to them."""
    with ExitStack() as stack:
        clusters = {
            name: stack.enter_context(
                run_cluster(database.with_name(name), database=database, trace=trace)
            )
            for name in pair.runs
        }
        for name, karpenter in clusters.items():
            if name != pair.unmoor:
                karpenter.args.append(NO_LEADER_ELECTION)
            karpenter.start()
        beside = Beside(clusters[pair.unmoor])
        beside.cli("adopt", f"nodepool/{POOL}")
        beside.start()
        stack.callback(beside.kill)
        time.sleep(SETTLE_S)
        yield clusters, beside
        assert beside.process.poll() is None, beside.log_tail()
        log = beside.karpenter.log_file
        assert "disrupting node" not in log.read_text(), f"Karpenter ignored the handover: {log}"
        commands = json.dumps(beside.plane.get("disruptions"))
        (beside.plane.directory / "disruptions.json").write_text(commands)


def save_database(karpenter: Karpenter, database: Path) -> None:
    """Let the cluster settle, stop it, and copy etcd's data."""
    time.sleep(SETTLE_S)
    karpenter.stop()
    karpenter.plane.stop_component("etcd")
    shutil.copytree(karpenter.plane.directory / "etcd", database)


def list_provisioned_claims(karpenter: Karpenter) -> list[str]:
    """Return the names of the NodeClaims that Karpenter has created for pending pods."""
    log = karpenter.log_file.read_text().splitlines()
    created = (json.loads(line) for line in log if '"created nodeclaim"' in line)
    return [entry["NodeClaim"]["name"] for entry in created if entry["controller"] == "provisioner"]


def check_running(karpenter: Karpenter) -> None:
    """Fail if Karpenter has exited, as it does when a busy machine makes it lose its Lease."""
    assert karpenter.process.poll() is None, f"Karpenter exited; see {karpenter.log_file}"


def wait_for_workloads(plane: ControlPlane, field: str) -> None:
    """Wait until this field of every workload's status equals its replicas."""

    def is_settled() -> bool:
        time.sleep(POLL_S)
        return all(
            d["status"].get(field, 0) == d["spec"]["replicas"]
            and not d["status"].get("terminatingReplicas")
            for kind in ("deployments", "statefulsets")
            for d in plane.get(kind)["items"]
        )

    eventually(f"{field} of the workloads", is_settled, timeout_s=SETUP_LIMIT_S)


def draw_workloads(nodes: int) -> tuple[list[dict[str, Any]], dict[str, int]]:
    """Return workloads for about this many nodes, and the replicas that each is scaled down to."""
    rng = Random(11)
    count = round(nodes * DEPLOYMENTS_PER_NODE)
    objects = [obj for number in range(count) for obj in build_workload(f"app-{number}", rng)]
    replicas = {}
    for obj in (obj for obj in objects if obj["kind"] == "Deployment"):
        share = 0 if rng.random() < 0.05 else rng.uniform(0.2, 1)
        replicas[obj["metadata"]["name"]] = round(obj["spec"]["replicas"] * share)
    return objects, replicas


def prepare_database(nodes: int, database: Path) -> None:
    """Provision about ``nodes`` nodes, remove two fifths of the pods, and save etcd's data."""
    objects, replicas = draw_workloads(nodes)
    with run_cluster(DIRECTORY / "provisioning") as karpenter:
        plane = karpenter.plane
        plane.wait_for_service_account()
        plane.create(*build_fixed_objects(), *objects)
        wait_for_workloads(plane, "replicas")  # so that Karpenter sees one batch
        karpenter.args.append(NO_LEADER_ELECTION)
        karpenter.start()
        wait_for_workloads(plane, "readyReplicas")
        for obj in (obj for obj in objects if obj["kind"] == "Deployment"):
            obj["spec"]["replicas"] = replicas[obj["metadata"]["name"]]
        scaled = {"apiVersion": "v1", "kind": "List", "items": objects}
        plane.kubectl("apply", "--filename=-", input=json.dumps(scaled), timeout_s=SETUP_LIMIT_S)
        wait_for_workloads(plane, "readyReplicas")
        save_database(karpenter, database)


class Recorder:
    """Watches the nodes and pods of one cluster. DaemonSet pods do not count."""

    def __init__(self, karpenter: Karpenter, pids: dict[str, int]) -> None:
        self.karpenter, self.pids, self.store = karpenter, pids, Store()
        self._types = {instance_type.name: instance_type for instance_type in ec2_types()}
        self.evicted: set[str] = set()
        self.down: set[str] = set()
        self.minutes: list[dict[str, float]] = []
        self.pending_pod_s = self.spent_usd = 0.0

    async def connect(self, stack: AsyncExitStack) -> None:
        """Start watching, and wait for the first lists."""
        await watch(stack, self.karpenter.plane, self.store, (kinds.NODES, kinds.PODS))
        self.initial_pods = {pod.uid for pod in self._list_pods()}
        deployments = self.karpenter.plane.get("deployments")["items"]
        self._replicated = {d["metadata"]["name"] for d in deployments if d["spec"]["replicas"] > 1}
        self.store.subscribe(self._on_change)

    def _list_pods(self) -> Iterator[Pod]:
        return (pod for pod in self.store.all(kinds.PODS).values() if not pod.is_daemon_or_static)

    def _on_change(self, _kind: str, old: Any, new: Any) -> None:
        is_removed = new is None or new.is_deleting
        if not isinstance(old, Pod) or old.is_daemon_or_static or old.is_deleting or not is_removed:
            return
        self.evicted.add(old.uid)
        siblings = self.store.pods_owned_by(old.metadata.controller.uid)
        if not any(p.is_ready and not p.is_deleting and p.uid != old.uid for p in siblings):
            self.down |= {old.metadata.labels["app"]} & self._replicated

    def _get_price(self) -> float:
        return sum(get_node_price(self._types, n) for n in self.store.all(kinds.NODES).values())

    def sample(self, elapsed_s: float) -> None:
        """Charge the time since the last sample to the nodes, and to the pods that have none."""
        self.spent_usd += elapsed_s / 3600 * self._get_price()
        self.pending_pod_s += elapsed_s * sum(not pod.node_name for pod in self._list_pods())

    def record_minute(self) -> dict[str, float]:
        """Record the running totals."""
        check_running(self.karpenter)
        row = {
            "usd_per_h": self._get_price(),
            "spent_usd": self.spent_usd,
            "nodes": len(self.store.all(kinds.NODES)),
            "evictions": len(self.evicted),
            "moved_pods": len(self.evicted & self.initial_pods),
            "pending_pod_s": self.pending_pod_s,
            "workloads_down": len(self.down),
            "unplanned_nodes": len(list_provisioned_claims(self.karpenter)),
            "load": os.getloadavg()[0],
        }
        for name, pid in self.pids.items():
            row |= {f"{name} cpu_s": cpu_s(pid), f"{name} peak_mb": memory_mb("VmHWM", str(pid))}
        self.minutes.append(row)
        return row


async def consolidate(recorders: dict[str, Recorder], minutes: int) -> None:
    """Switch consolidation on in every cluster, and record them."""
    async with AsyncExitStack() as stack:
        for recorder in recorders.values():
            await recorder.connect(stack)
            recorder.record_minute()
        patch = json.dumps({"spec": {"disruption": CONSOLIDATE}})
        for recorder in recorders.values():
            recorder.karpenter.plane.kubectl("patch", "nodepool", POOL, "--type=merge", "-p", patch)
        started_at = sampled_at = time.monotonic()
        for minute in range(1, minutes + 1):
            while sampled_at < started_at + minute * 60:
                await asyncio.sleep(SAMPLE_S)
                before, sampled_at = sampled_at, time.monotonic()
                for recorder in recorders.values():
                    recorder.sample(sampled_at - before)
            for name, recorder in recorders.items():
                row = {key: round(value, 1) for key, value in recorder.record_minute().items()}
                print(f"minute {minute} of {minutes}, {name}: {row}", file=sys.stderr)


def run(size: BenchSize) -> dict[str, Any]:
    """Return each controller's totals by minute, unmoor's commands and the first cluster."""
    shutil.rmtree(DIRECTORY, ignore_errors=True)
    database = DIRECTORY / "database"
    prepare_database(size.real_nodes, database)
    with run_copies(database) as (clusters, beside):
        recorders = {name: Recorder(k, {ALONE: k.process.pid}) for name, k in clusters.items()}
        recorders[BESIDE].pids[BESIDE] = beside.process.pid
        start = json.loads(dump(clusters[ALONE]))
        asyncio.run(consolidate(recorders, size.real_minutes))
        phases = [get_phase(command) for command in beside.plane.get("disruptions")["items"]]
    minutes = {name: recorder.minutes for name, recorder in recorders.items()}
    return minutes | {"phases": phases, START: start}


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield the same figures for both controllers."""
    minutes = len(raw[ALONE]) - 1
    yield Figure("duration", minutes, "min")
    yield Figure("nodes before", raw[ALONE][0]["nodes"], "")
    yield Figure("mean load", sum(row["load"] for row in raw[ALONE]) / (minutes + 1), "")
    cpu = {name: raw[name][-1][f"{name} cpu_s"] - raw[name][0][f"{name} cpu_s"] for name in RUNS}
    for name in RUNS:
        first, last = raw[name][0], raw[name][-1]
        yield Figure(f"{name}: spend", last["spent_usd"], "USD")
        yield Figure(f"{name}: price at the end", last["usd_per_h"], "USD/h")
        yield Figure(f"{name}: nodes after", last["nodes"], "")
        yield Figure(f"{name}: evictions", last["evictions"], "")
        moves = last["evictions"] / max(last["moved_pods"], 1)
        yield Figure(f"{name}: moves per moved pod", moves, "")
        yield Figure(f"{name}: pod-seconds without a node", last["pending_pod_s"], "")
        yield Figure(f"{name}: multi-replica workloads down", last["workloads_down"], "")
        unplanned = last["unplanned_nodes"] - first["unplanned_nodes"]
        yield Figure(f"{name}: unplanned nodes", unplanned, "")
        yield Figure(f"{name}: CPU time", cpu[name], "s")
        yield Figure(f"{name}: peak memory", last[f"{name} peak_mb"], "MB")
    beside_s = raw[BESIDE][-1][f"{ALONE} cpu_s"] - raw[BESIDE][0][f"{ALONE} cpu_s"]
    yield Figure("CPU time of Karpenter beside unmoor", beside_s, "s")


BENCHMARK = Benchmark("head-to-head", run, read)
