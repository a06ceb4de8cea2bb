"""Random dumps in which every method has work to do, and a runner for ``unmoor plan``."""

import json
from collections import Counter
from collections.abc import Container
from pathlib import Path
from random import Random

from click.testing import CliRunner

from tests.support.analysis.plan_validator.objects import get_key
from tests.support.sim.generated_clusters import generate
from unmoor.app.cli import main
from unmoor.model import names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON
from unmoor.model.karpenter.hash import node_pool_hash
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.sim.clusters import v1
from unmoor.sim.clusters.objects import as_list
from unmoor.sim.clusters.profile import ClusterProfile, hard_profile
from unmoor.sim.fixtures import settings_config_map

ROOT = Path(__file__).parents[3]
SAMPLE = ROOT / "examples/sample-cluster.json.gz"
N100 = ROOT / "tests/data/karpenter-n100.json.gz"
N100_TYPES = ROOT / "tests/data/karpenter-n100-types.json"
LIFETIME_S = 30 * 86_400
ANNOTATION_PROBABILITY = 0.3
FAMILY = "karpenter.k8s.aws/instance-family"


def generate_objects(mix: ClusterProfile, *, is_v1: bool = False) -> list[JSON]:
    """The objects of ``unmoor sim cluster``."""
    objects = [*v1.translate_cluster(generate(mix), mix.cluster)] if is_v1 else generate(mix)
    items: list[JSON] = json.loads(json.dumps(as_list(objects)))["items"]
    return items


def _draw_profile(seed: int, rng: Random) -> ClusterProfile:
    size = rng.randint(6, 16)
    # Use many small workloads, since a few large ones would each get every constraint.
    realistic = ClusterProfile(
        seed=seed, nodes=size, pods=5 * size, replicas=4, batch=0.0, largest=0.4
    )
    return hard_profile(seed) if seed % 2 else realistic


def random_node_pool_dump(seed: int, *, has_pending: bool = False) -> list[JSON]:
    """Return the cluster of ``random_dump`` with NodePools, which are consolidated in waves."""
    rng = Random(f"plans/{seed}")
    items = generate_objects(_draw_profile(seed, rng), is_v1=True)
    families = sorted({obj["metadata"]["labels"][FAMILY] for obj in items if obj["kind"] == "Node"})
    for spec in (obj["spec"] for obj in items if obj["kind"] == "NodePool"):
        requirement = {"key": FAMILY, "operator": "In", "values": families}
        spec["template"]["spec"]["requirements"].append(requirement)
        spec["disruption"]["budgets"] = [{"nodes": rng.choice(("10%", "30%", "100%"))}]
    return items if has_pending else _scale_down(items, {""})


def random_dump(seed: int, *, has_pending: bool = False) -> list[JSON]:
    """Return a generated cluster: ``--hard`` for an odd seed, else 6 to 16 nodes.

    Pairs of seeds cycle through expired nodes, drifted nodes, empty nodes with a TTL, and none.
    Unless ``has_pending``, workloads are scaled down by their pending pods.
    """
    rng = Random(f"plans/{seed}")
    items = generate_objects(_draw_profile(seed, rng))
    nodes = {obj["metadata"]["name"]: obj for obj in items if obj["kind"] == "Node"}
    pools = [obj for obj in items if obj["kind"] == "Provisioner"]
    node_claims = [obj for obj in items if obj.get("status", {}).get("nodeName") in nodes]
    sampled = {
        obj["status"]["nodeName"]: obj for obj in rng.sample(node_claims, min(len(node_claims), 2))
    }
    families = sorted({obj["metadata"]["labels"][FAMILY] for obj in nodes.values()})
    for pool in pools:  # the full catalog would only be slower
        pool["spec"]["requirements"].append({"key": FAMILY, "operator": "In", "values": families})
    if rng.random() < ANNOTATION_PROBABILITY:
        _annotate(pools[0], names.BUDGETS, json.dumps([{"nodes": rng.choice(("1", "20%"))}]))
    if rng.random() < ANNOTATION_PROBABILITY:
        _annotate(rng.choice([*nodes.values()]), names.DO_NOT_CONSOLIDATE, names.TRUE)
    match seed // 2 % 4:
        case 0:
            for pool in pools:
                pool["spec"]["ttlSecondsUntilExpired"] = LIFETIME_S
            for name, node_claim in sampled.items():
                created = {"creationTimestamp": f"2025-11-{rng.randint(10, 30)}T{8:02}:00:00Z"}
                node_claim["metadata"] |= created
                nodes[name]["metadata"] |= created
        case 1:
            for node_claim in sampled.values():
                version = node_pool_hash(NodePool()).rpartition("-")[0]
                _annotate(node_claim, names.PROVISIONER_HASH, f"{version}-{0:016}")
            items.append(_drift_enabled_settings())
        case 2:
            pools[0]["spec"] |= {"consolidation": {"enabled": False}, "ttlSecondsAfterEmpty": 420}
            items = _scale_down(items, sampled)
        case _:
            pass
    return items if has_pending else _scale_down(items, {""})


def _scale_down(items: list[JSON], nodes: Container[str]) -> list[JSON]:
    """Remove the ReplicaSet pods and bare pods on these nodes."""
    kept = {obj["metadata"]["uid"]: obj for obj in items if "uid" in obj["metadata"]}
    for obj in items:
        if obj["kind"] == "Pod" and obj["spec"].get("nodeName", "") in nodes:
            owners = [kept[ref["uid"]] for ref in obj["metadata"].get("ownerReferences", ())]
            if all("replicas" in owner["spec"] for owner in owners):
                del kept[obj["metadata"]["uid"]]
                for owner in owners:
                    owner["spec"]["replicas"] -= 1
    return [obj for obj in items if obj["kind"] != "Pod" or obj["metadata"]["uid"] in kept]


def _annotate(obj: JSON, key: str, value: str) -> None:
    obj["metadata"].setdefault("annotations", {})[key] = value


def _drift_enabled_settings() -> JSON:
    return settings_config_map(
        CONFIG_MAP_NAME, NAMESPACE, {"featureGates.driftEnabled": names.TRUE}
    )[1]


def run_plan(dump: Path, *options: str) -> JSON:
    """Return the output of ``unmoor plan -o json``."""
    result = CliRunner().invoke(
        main, ["plan", "--from", str(dump), "-o", "json", *options], catch_exceptions=False
    )
    assert result.exit_code == 0, result.output
    plan: JSON = json.loads(result.stdout)
    return plan


def what_if_options(items: list[JSON]) -> list[tuple[str, ...]]:
    """Options of ``unmoor plan``: a new image, an expiry ahead, a deleted node, no budgets."""
    pods = Counter(obj["spec"].get("nodeName") for obj in items if obj["kind"] == "Pod")
    busiest = next(name for name, _ in pods.most_common() if name)
    budgets = (get_key(obj) for obj in items if obj["kind"] == "PodDisruptionBudget")
    return [
        ("--image=ami-new", "--set=settings.featureGates.driftEnabled=true"),
        ("--set=provisioner/general.spec.ttlSecondsUntilExpired=86400", "--at=+36h"),
        (f"--delete=node/{busiest}",),
        tuple(f"--delete=pdb/{key}" for key in budgets),
    ]
