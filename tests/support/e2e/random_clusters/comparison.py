"""Compares the model and unmoor with real Karpenter on one case."""

import asyncio
import json
import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random

import msgspec

from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.karpenter import FAST_KWOK_DELAYS
from tests.support.e2e.random_clusters.generator import Case
from tests.support.e2e.random_clusters.outcome import CaseWatcher, Outcome
from unmoor.analysis.plan.schema import PlanDocument
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.reports.render.plan_comparison import OWN_PROTECTIONS, compare_with_karpenter
from unmoor.sim import virtual_time
from unmoor.sim.replay.world import Restored
from unmoor.snapshot.loader import SnapshotOptions, from_files

MAX_PRICE_RATIO = 1.03
MODEL_TOLERANCE = 0.1
MODEL_SEEDS = (1, 2, 3, 4)
"""kube-scheduler and the cloud break ties at random, so one of these runs has to match."""
MODEL_S = 1200.0
DRIFT_CAUSES = {"adopt-limit-reached", "adopt-pod-keeps-node"}
"""The differences of ``unmoor adopt`` that can keep a drifted node."""
PRICE_CAUSES = DRIFT_CAUSES | {"adopt-larger-pods"}
_WORKLOAD_NAME = re.compile(r"\bapp-\d+")


class Cause(msgspec.Struct, frozen=True):
    """A rule of ``adopt`` or a protection in the plan, and the nodes that it names."""

    rule: str
    nodes: list[str]


class Prediction(msgspec.Struct, frozen=True):
    """A plan's final price, the causes that it gives for that, and the prices of its nodes."""

    usd_per_h: float
    causes: list[Cause] = []
    node_prices: dict[str, float] = {}


class Runs(msgspec.Struct, frozen=True):
    """The results of one case on real control planes, and the rules that ``adopt`` reported.

    ``released`` is what Karpenter made of unmoor's result, if that had a higher price.
    """

    start: Outcome
    karpenter: Outcome
    unmoor: Outcome
    adopt: list[Cause]
    released: Outcome | None = None


class Difference(msgspec.Struct, frozen=True):
    """A difference from Karpenter. It is a failure unless its cause was named beforehand."""

    kind: str
    detail: str
    named_by: str = ""


async def run_model(case: Case, dump: Path, seed: int) -> Outcome:
    snapshot = from_files([dump], SnapshotOptions(keeps_raw=True))
    # A dump from kwok has no subnets, so it shows only the zones that have a node.
    snapshot = msgspec.structs.replace(snapshot, types=ec2_types())
    async with Restored(snapshot, seed=seed, delays=FAST_KWOK_DELAYS, mode="karpenter") as env:
        # As in a replay, the Leases of nodes are written only as often as necessary.
        env.kubelets.max_lease_age_s = snapshot.store.settings.timing.heartbeat_timeout_s
        watcher, karpenter = CaseWatcher(env.ctx.store, case), env.karpenter()
        await karpenter.start()
        await asyncio.sleep(MODEL_S)
        karpenter.raise_if_crashed()
        await karpenter.stop()
        return watcher.get_outcome()


def compare_model(case: Case, dump: Path, real: Outcome) -> list[Difference]:
    attempts = []
    for seed in MODEL_SEEDS:
        model = virtual_time.run(run_model(case, _shuffle_names(dump, seed), seed))
        attempts.append(list(_list_model_differences(model, real)))
        if not attempts[-1]:
            break
    return min(attempts, key=len)


def _shuffle_names(dump: Path, seed: int) -> Path:
    """Give each seed a dump with other names.

    The model breaks ties between nodes by name. It also evicts a node's pods in the order of their
    names, whereas Karpenter evicts them concurrently, so that any of them may be scheduled first.
    """
    text = dump.read_text()
    nodes = [o["metadata"]["name"] for o in json.loads(text)["items"] if o["kind"] == "Node"]
    for name, other in permute_names(nodes, seed).items():
        text = text.replace(name, f"node-{nodes.index(other):02}")
    workloads = sorted(set(_WORKLOAD_NAME.findall(text)))
    renamed = permute_names(workloads, seed)
    text = _WORKLOAD_NAME.sub(lambda match: renamed[match[0]], text)
    shuffled = dump.with_name(f"model-{seed}.json")
    shuffled.write_text(text)
    return shuffled


def permute_names(originals: list[str], seed: int) -> dict[str, str]:
    """An even seed reverses the order of the one before it, so each pair runs in both orders."""
    if seed % 2:
        return dict(zip(originals, Random(seed).sample(originals, len(originals)), strict=True))
    opposite = dict(zip(originals, reversed(originals), strict=True))
    return {old: opposite[new] for old, new in permute_names(originals, seed - 1).items()}


def _list_model_differences(model: Outcome, real: Outcome) -> Iterator[Difference]:
    if {*model.launched_pools} != {*real.launched_pools}:
        detail = f"launched into {model.launched_pools}, and Karpenter into {real.launched_pools}"
        yield Difference("model-pools", detail)
    if abs(model.usd_per_h - real.usd_per_h) > MODEL_TOLERANCE * real.usd_per_h:
        yield Difference("model-price", _describe_prices(model, real))


def _describe_prices(own: Outcome, real: Outcome) -> str:
    return f"ends at {own.usd_per_h:.3f} USD/h, and Karpenter at {real.usd_per_h:.3f}"


def compare_unmoor(runs: Runs, plan: Callable[[], Prediction]) -> Iterator[Difference]:
    """A cause excuses only the nodes that it names, and no more than their price."""
    own, real = runs.unmoor, runs.karpenter
    if not own.is_settled and real.is_settled:
        yield Difference("unsettled", "it keeps removing nodes, or a drain does not end")
    if own.pending_pods > max(real.pending_pods, runs.start.pending_pods):
        yield Difference("pending", f"it leaves {own.pending_pods} pods pending")
    if kept := sorted({*runs.start.drifted} & {*own.nodes} - {*real.nodes}):
        causes = [cause for cause in runs.adopt if cause.rule in DRIFT_CAUSES]
        named = _join_rules(causes) if _get_nodes(causes).issuperset(kept) else ""
        yield Difference("drift", f"it keeps the drifted nodes {', '.join(kept)}", named)
    if costs_more(own, real):
        detail = _describe_prices(own, real)
        if runs.released:
            detail += f"; from unmoor's result, Karpenter reaches {runs.released.usd_per_h:.3f}"
        yield Difference("price", detail, _explain_price(runs, plan()))


def costs_more(own: Outcome, other: Outcome) -> bool:
    return own.usd_per_h > MAX_PRICE_RATIO * other.usd_per_h


def _get_nodes(causes: list[Cause]) -> set[str]:
    return {node for cause in causes for node in cause.nodes}


def _join_rules(causes: list[Cause]) -> str:
    return ", ".join(sorted({cause.rule for cause in causes}))


def _explain_price(runs: Runs, plan: Prediction) -> str:
    """Return the causes, if their nodes cost at least as much as unmoor is above the limit."""
    causes = [cause for cause in runs.adopt if cause.rule in PRICE_CAUSES]
    if runs.unmoor.usd_per_h <= MAX_PRICE_RATIO * plan.usd_per_h:
        causes += plan.causes
    prices = plan.node_prices | runs.start.node_prices
    excused = sum(prices.get(node, 0.0) for node in sorted(_get_nodes(causes)))
    if zonal := [cause for cause in runs.adopt if cause.rule == "adopt-spot-zones"]:
        # This rule explains only the difference between zones, and not the price of a node.
        excused += max(runs.unmoor.get_zone_premium() - runs.karpenter.get_zone_premium(), 0.0)
        causes += zonal
    excess = runs.unmoor.usd_per_h - MAX_PRICE_RATIO * runs.karpenter.usd_per_h
    return _join_rules(causes) if excess <= excused else ""


def run_plan(dump: Path, prices: Path, *, surges: bool) -> Prediction:
    """Protections count as causes only if the plan says that they cost more than Karpenter."""
    command = [UNMOOR, "plan", f"--from={dump}", f"--prices={prices}", "--keep-rest", "-o", "json"]
    if not surges:
        command.append("--set=settings.unmoor.surge=annotated")
    output = subprocess.run(command, capture_output=True, check=True).stdout
    plan = msgspec.convert(json.loads(output), PlanDocument)
    nodes = plan.nodes if "unmoor keeps " in compare_with_karpenter(plan) else ()
    causes = [
        Cause(f"plan: {skip.reason}", [node.name])
        for node in nodes
        for skip in node.skip_reasons
        if skip.reason in OWN_PROTECTIONS
    ]
    node_prices = {node.name: node.price_per_hour or 0.0 for node in nodes}
    return Prediction(plan.after.price_per_hour, causes, node_prices)
