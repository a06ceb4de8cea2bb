"""Random dumps in which every method has work to do, and ``unmoor plan`` on a dump."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Container
from pathlib import Path
from random import Random

from click.testing import CliRunner

from tests.plans.referee.objects import key_of
from tests.sim.clusters.worlds import generate
from unmoor.app.cli import main
from unmoor.model import names
from unmoor.model.base import JSON
from unmoor.model.provisioner import Provisioner
from unmoor.model.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.static_hash import hash_of
from unmoor.sim.clusters.bodies import as_list
from unmoor.sim.clusters.mix import Mix, hard
from unmoor.sim.manifests import settings

ROOT = Path(__file__).parents[2]
SAMPLE = ROOT / "examples/sample-cluster.json.gz"
N100 = ROOT / "tests/data/karpenter-n100.json.gz"
N100_TYPES = ROOT / "tests/data/karpenter-n100-types.json"
LIFETIME_S = 30 * 86_400
SHARE = 0.3
FAMILY = "karpenter.k8s.aws/instance-family"


def generated(mix: Mix) -> list[JSON]:
    """The objects of ``unmoor sim cluster``."""
    items: list[JSON] = json.loads(json.dumps(as_list(generate(mix))))["items"]
    return items


def random_dump(seed: int, *, has_pending: bool = False) -> list[JSON]:
    """A cluster of ``unmoor sim cluster``: ``--hard`` for an odd seed, else 6 to 16 nodes.

    In turn, a pair of seeds has expired nodes, drifted nodes, empty nodes with a TTL, or none.
    Unless it ``has_pending``, workloads are scaled down by their pending pods.
    """
    dice = Random(f"plans/{seed}")
    size = dice.randint(6, 16)
    # Many small workloads: of a few large ones, each would have every constraint.
    realistic = Mix(seed=seed, nodes=size, pods=5 * size, replicas=4, batch=0.0, largest=0.4)
    mix = hard(seed) if seed % 2 else realistic
    items = generated(mix)
    nodes = {one["metadata"]["name"]: one for one in items if one["kind"] == "Node"}
    pools = [one for one in items if one["kind"] == "Provisioner"]
    machines = [one for one in items if one.get("status", {}).get("nodeName") in nodes]
    drawn = {one["status"]["nodeName"]: one for one in dice.sample(machines, min(len(machines), 2))}
    families = sorted({one["metadata"]["labels"][FAMILY] for one in nodes.values()})
    for pool in pools:  # the whole catalogue would only take longer
        pool["spec"]["requirements"].append({"key": FAMILY, "operator": "In", "values": families})
    if dice.random() < SHARE:
        _annotate(pools[0], names.BUDGETS, json.dumps([{"nodes": dice.choice(("1", "20%"))}]))
    if dice.random() < SHARE:
        _annotate(dice.choice([*nodes.values()]), names.DO_NOT_CONSOLIDATE, names.TRUE)
    match seed // 2 % 4:
        case 0:
            for pool in pools:
                pool["spec"]["ttlSecondsUntilExpired"] = LIFETIME_S
            for name, machine in drawn.items():
                born = {"creationTimestamp": f"2025-11-{dice.randint(10, 30)}T{8:02}:00:00Z"}
                machine["metadata"] |= born
                nodes[name]["metadata"] |= born
        case 1:
            for machine in drawn.values():
                version = hash_of(Provisioner()).rpartition("-")[0]
                _annotate(machine, names.PROVISIONER_HASH, f"{version}-{0:016}")
            items.append(_drift_on())
        case 2:
            pools[0]["spec"] |= {"consolidation": {"enabled": False}, "ttlSecondsAfterEmpty": 420}
            items = _scaled_down(items, drawn)
        case _:
            pass
    return items if has_pending else _scaled_down(items, {""})


def _scaled_down(items: list[JSON], nodes: Container[str]) -> list[JSON]:
    """Without the pods of ReplicaSets and the naked pods on these nodes."""
    kept = {one["metadata"]["uid"]: one for one in items if "uid" in one["metadata"]}
    for one in items:
        if one["kind"] == "Pod" and one["spec"].get("nodeName", "") in nodes:
            owners = [kept[ref["uid"]] for ref in one["metadata"].get("ownerReferences", ())]
            if all("replicas" in owner["spec"] for owner in owners):
                del kept[one["metadata"]["uid"]]
                for owner in owners:
                    owner["spec"]["replicas"] -= 1
    return [one for one in items if one["kind"] != "Pod" or one["metadata"]["uid"] in kept]


def _annotate(obj: JSON, key: str, value: str) -> None:
    obj["metadata"].setdefault("annotations", {})[key] = value


def _drift_on() -> JSON:
    return settings(CONFIG_MAP_NAME, NAMESPACE, {"featureGates.driftEnabled": names.TRUE})[1]


def planned(dump: Path, *options: str) -> JSON:
    """What ``unmoor plan -o json`` prints."""
    result = CliRunner().invoke(
        main, ["plan", "--from", str(dump), "-o", "json", *options], catch_exceptions=False
    )
    assert result.exit_code == 0, result.output
    plan: JSON = json.loads(result.stdout)
    return plan


def what_ifs(items: list[JSON]) -> list[tuple[str, ...]]:
    """Options of ``unmoor plan``: a new image, an expiry ahead, a deleted node, no budgets."""
    pods = Counter(one["spec"].get("nodeName") for one in items if one["kind"] == "Pod")
    busiest = next(name for name, _ in pods.most_common() if name)
    budgets = (key_of(one) for one in items if one["kind"] == "PodDisruptionBudget")
    return [
        ("--image=ami-new", "--set=settings.featureGates.driftEnabled=true"),
        ("--set=provisioner/general.spec.ttlSecondsUntilExpired=86400", "--at=+36h"),
        (f"--delete=node/{busiest}",),
        tuple(f"--delete=pdb/{key}" for key in budgets),
    ]
