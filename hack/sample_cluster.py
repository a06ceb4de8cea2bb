"""Write examples/sample-cluster.json.gz: a synthetic web shop on 60 nodes, after a sale has ended.

python -m hack.sample_cluster            write it if it is stale
python -m hack.sample_cluster --check    exit 1 if it is stale
"""

import argparse
import gzip
import sys
from collections.abc import Iterator
from pathlib import Path
from random import Random

from msgspec.structs import replace

from hack import sketch
from hack.sketch import Node, Pool, Sketch, Workload
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.sim.clusters import objects

PATH = Path(__file__).resolve().parents[1] / "examples/sample-cluster.json.gz"
SEED = 7
CONSOLIDATES: JSON = {"consolidation": {"enabled": True}}
PROTECTED = {names.DO_NOT_EVICT: names.TRUE}
ONE_AT_A_TIME = {"maxUnavailable": 1}


def list_types(*families: str) -> tuple[str, ...]:
    sizes = ("large", "xlarge", "2xlarge", "4xlarge")
    return tuple(f"{family}.{size}" for family in families for size in sizes)


def dedicated_taints(pool: str) -> tuple[JSON, ...]:
    return ({"key": "dedicated", "value": pool, "effect": "NoSchedule"},)


def zone_spread(app: str) -> JSON:
    constraint = {"maxSkew": 2, "topologyKey": names.ZONE, "whenUnsatisfiable": "DoNotSchedule"}
    selector = objects.selector({"app": app})
    return {"topologySpreadConstraints": [constraint | {"labelSelector": selector}]}


def host_anti_affinity(app: str) -> JSON:
    term = {"topologyKey": names.HOSTNAME, "labelSelector": objects.selector({"app": app})}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
    return {"affinity": {"podAntiAffinity": required}}


POOLS = {
    "general": Pool(
        list_types("c6i", "m6i"),
        spec=CONSOLIDATES | {"ttlSecondsUntilExpired": 30 * 24 * 3600},
        annotations={names.BUDGETS: '[{"nodes": "10%"}]'},
    ),
    "data": Pool(list_types("r6i"), taints=dedicated_taints("data"), spec=CONSOLIDATES),
    "monitoring": Pool(list_types("r6i"), taints=dedicated_taints("monitoring"), spec=CONSOLIDATES),
    "cart": Pool(list_types("m6i"), taints=dedicated_taints("cart"), spec=CONSOLIDATES),
    "analytics": Pool(list_types("c6i"), taints=dedicated_taints("analytics"), spec=CONSOLIDATES),
    "batch": Pool(
        list_types("c6i"),
        names.SPOT,
        dedicated_taints("batch"),
        {"ttlSecondsAfterEmpty": 300, "limits": {"resources": {"cpu": "64"}}},
    ),
}
NODE_GROUPS = {  # Node group name -> (count, node).
    "apps-compute": (12, Node("general", "c6i.2xlarge")),
    "apps-large": (15, Node("general", "m6i.2xlarge")),
    "apps-small": (12, Node("general", "m6i.xlarge")),
    "cart": (3, Node("cart", "m6i.2xlarge")),
    "export": (1, Node("analytics", "c6i.4xlarge")),
    "legacy": (1, Node("general", "m6i.xlarge")),
    "debug": (1, Node("general", "c6i.xlarge", annotations={names.DO_NOT_CONSOLIDATE: names.TRUE})),
    "postgres": (3, Node("data", "r6i.2xlarge")),
    "kafka": (3, Node("data", "r6i.xlarge")),
    "metrics": (1, Node("monitoring", "r6i.4xlarge")),
    "jobs": (6, Node("batch", "c6i.2xlarge")),
    "idle": (2, Node("batch", "c6i.2xlarge", empty_minutes=6)),
}
DAEMONS = {
    "kube-system/aws-node": Workload(50, 64, kind="DaemonSet"),
    "kube-system/kube-proxy": Workload(100, 64, kind="DaemonSet"),
    "kube-system/ebs-csi-node": Workload(30, 120, kind="DaemonSet"),
    "monitoring/fluent-bit": Workload(100, 128, kind="DaemonSet"),
}
STORE = Workload(0, kind="StatefulSet", pool="data", pdb=ONE_AT_A_TIME)
CART = Workload(2000, 4096, pool="cart", pdb={"minAvailable": 3}, spec=host_anti_affinity("cart"))
EXPORT = Workload(4000, 8192, kind="Job", pool="analytics", annotations=PROTECTED)
PROMETHEUS = Workload(3000, 24576, kind="StatefulSet", pool="monitoring")
SLOW = {"terminationGracePeriodSeconds": 900}
WORKLOADS = (  # name, replicas, prefix of the groups that they run on
    # Blockers: PDBs that allow no disruptions, and a job that must not be interrupted.
    ("shop/cart", 3, "cart", CART),
    ("billing/invoicer", 1, "legacy", Workload(250, 1024, pdb={"minAvailable": 1})),
    ("analytics/export", 1, "export", EXPORT),
    # Risks: a volume, a long grace period, single replicas, pods without an owner.
    ("monitoring/prometheus", 1, "metrics", PROMETHEUS),
    ("shop/order-worker", 6, "apps", Workload(500, 1024, spec=SLOW)),
    ("monitoring/grafana", 1, "apps", Workload(250)),
    ("shop/admin", 1, "apps", Workload(250)),
    ("shop/psql-shell", 1, "apps", Workload(100, 128, kind="Pod")),
    ("default/profiler", 1, "debug", Workload(500, kind="Pod")),
    # The rest has no findings.
    ("data/postgres", 3, "postgres", replace(STORE, cpu=6000, memory=49152)),
    (
        "data/kafka",
        3,
        "kafka",
        replace(STORE, cpu=3000, memory=20480, spec=host_anti_affinity("kafka")),
    ),
    ("media/transcode", 15, "jobs", Workload(2400, 4096, kind="Job", pool="batch")),
    ("search/query", 12, "apps", Workload(2000, 8192, pdb={"maxUnavailable": 2})),
    ("shop/recommender", 9, "apps", Workload(1500, 6144)),
    ("shop/storefront", 36, "apps", Workload(1000, 2048, pdb={"maxUnavailable": 6})),
    ("shop/catalog", 24, "apps", Workload(750, 3072, pdb={"maxUnavailable": 4})),
    (
        "shop/checkout",
        12,
        "apps",
        Workload(1000, 2048, pdb=ONE_AT_A_TIME, spec=zone_spread("checkout")),
    ),
    (
        "ingress/nginx",
        6,
        "apps",
        Workload(1000, 1024, pdb=ONE_AT_A_TIME, spec=host_anti_affinity("nginx")),
    ),
    ("billing/payments", 9, "apps", Workload(500, 1536, spec=zone_spread("payments"))),
    ("shop/inventory", 18, "apps", Workload(500, 2048)),
    ("shop/accounts", 18, "apps", Workload(500, 1536)),
    ("media/thumbnails", 30, "apps", Workload(500, 1024)),
    ("shop/reviews", 18, "apps", Workload(250, 1024)),
    ("shop/mailer", 12, "apps", Workload(200)),
    ("kube-system/coredns", 3, "apps", Workload(100, 128, pdb=ONE_AT_A_TIME)),
)
HISTORY = (  # hours ago, seconds, method, reason, nodes, pods moved, USD/h saved, why cancelled
    (52, 48, "emptiness", "empty for longer than ttlSecondsAfterEmpty", 3, 0, "0.3672", ""),
    (30, 171, "consolidation", "12 pods fit elsewhere", 2, 12, "0.68", ""),
    (27, 15, "consolidation", "5 pods fit elsewhere", 1, 5, "0.34", "a pod became unschedulable"),
    (21, 1012, "expiration", "older than ttlSecondsUntilExpired", 1, 8, "0.384", ""),
    (6, 104, "consolidation", "3 pods fit elsewhere", 1, 3, "0.192", ""),
)


def node_name(zone: int, rng: Random) -> str:
    return f"ip-10-0-{32 * zone + rng.randrange(32)}-{rng.randrange(4, 255)}.ec2.internal"


def build_cluster(rng: Random) -> Sketch:
    """Assign replicas to zones round-robin, each to a random node with enough capacity."""
    nodes, groups, free = {}, {}, {}
    for group, (count, node) in NODE_GROUPS.items():
        for number in range(count):
            name = node_name(number % 3, rng)
            hours = rng.randrange(3, 12 if node.pool == "batch" or group == "export" else 650)
            nodes[name] = replace(node, zone="abc"[number % 3], days=hours / 24)
            groups[name] = group
            allocatable = sketch.TYPES[node.type].allocatable
            free[name] = (
                allocatable["cpu"] - sum(daemon.cpu for daemon in DAEMONS.values()),
                allocatable["memory"] // objects.MIB
                - sum(daemon.memory for daemon in DAEMONS.values()),
            )
    workloads = dict(DAEMONS)
    for key, replicas, group, workload in WORKLOADS:
        chosen: list[str] = []
        for number in range(replicas):
            fitting = [
                name
                for name, (cpu, memory) in free.items()
                if groups[name].startswith(group) and nodes[name].zone == "abc"[number % 3]
                if cpu >= workload.cpu and memory >= workload.memory
                if name not in chosen or "affinity" not in workload.spec
            ]
            (name,) = rng.choices(fitting, [free[candidate][0] for candidate in fitting])
            free[name] = (free[name][0] - workload.cpu, free[name][1] - workload.memory)
            chosen.append(name)
        workloads[key] = replace(workload, nodes=tuple(chosen))
    return Sketch("unmoor", POOLS, nodes, workloads)


def build_history(rng: Random) -> Iterator[JSON]:
    for hours, duration_s, method, reason, count, pods, saving, failure in HISTORY:
        nodes = [node_name(0, rng) for _ in range(count)]
        start, end = sketch.ago(hours=hours), sketch.ago(hours=hours, seconds=-duration_s)
        spec = {
            "method": method,
            "action": "delete",
            "reason": reason,
            "summary": ", ".join(nodes),
            "nodes": [
                {"name": node, "uid": objects.stable_uid(kinds.NODES, node)} for node in nodes
            ],
            "savingPerHour": saving,
            "movedPods": pods,
        }
        status: JSON = {
            "phase": "Cancelled" if failure else "Succeeded",
            "message": failure,
            "startedAt": start,
            "phaseSince": end,
            "finishedAt": end,
        }
        if not failure:
            price = f"{float(saving) / count:.4f}"
            removed = {"priceUSDPerHour": price, "pods": pods // count}
            status["actual"] = {"nodes": [{"name": node, **removed} for node in nodes]}
        name = f"{method}-{sketch.suffix(start, 10)}"
        yield sketch.make_object(kinds.DISRUPTIONS, name, spec, creationTimestamp=start) | {
            "status": status
        }


def dump() -> bytes:
    rng = Random(SEED)
    selects_nothing = sketch.make_pdb("shop/wishlist", {"minAvailable": 2}, pods=0)
    return sketch.dump(build_cluster(rng), [selects_nothing, *build_history(rng)])


def main() -> int:
    parser = argparse.ArgumentParser(description="Write the sample cluster.")
    parser.add_argument(
        "--check", action="store_true", help="check whether it is stale without writing it"
    )
    is_check, expected = parser.parse_args().check, dump()
    # Compressed bytes differ between versions of zlib.
    if PATH.exists() and gzip.decompress(PATH.read_bytes()) == expected:
        return 0
    if is_check:
        print(f"docs: examples/{PATH.name} is stale, run `make docs`", file=sys.stderr)
        return 1
    PATH.write_bytes(gzip.compress(expected, mtime=0))
    print(f"docs: wrote examples/{PATH.name}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
