"""Write the cluster of ``--sample``: a small, synthetic web shop on EKS with Karpenter v1.

It is meant to be typical, so do not change it or its seed for the sake of a plan's result. Its
proportions are a judgement, and not a survey of real clusters:

- Of its 16 nodes, two are a managed node group for Karpenter and CoreDNS. Ten are in one general
  pool, three run workers on spot, and one runs a Job that must not be interrupted. The main
  database is outside the cluster.
- Pods request about two thirds of the CPU of the general and the spot pool, as they do when a peak
  has passed. They are placed at random, and no node is empty or made too large on purpose.
- Of its 32 Deployments and StatefulSets, 12 have a single replica. Most of those are the usual
  add-ons, and one has a volume. Most of the others have two or three replicas, and half have a PDB.
- It has four common mistakes: a PDB that needs all three members of a StatefulSet, a PDB that needs
  a single replica, a PDB whose workload is gone, and a forgotten pod without a controller.

The examples of released versions name the pools default and batch, the PDBs shop/cart and
search/query, and the nodes in ``DOCUMENTED_NODES``, so those names must stay.

The v1alpha5 sample, examples/sample-cluster.json.gz, is kept as it was released and is not written.

python -m hack.data.sample_cluster            write it if it is stale
python -m hack.data.sample_cluster --check    exit 1 if it is stale
"""

import argparse
import gzip
import sys
from pathlib import Path
from random import Random

from msgspec.structs import replace

from hack.data import sketch
from hack.data.sketch import Node, Pool, Sketch, Workload
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.clusters import objects

PATH = Path(__file__).resolve().parents[2] / "examples/sample-eks.json.gz"
SEED = 7
PROTECTED = {names.DO_NOT_DISRUPT: names.TRUE}
ONE_AT_A_TIME = {"maxUnavailable": 1}


def allow(*families: str) -> tuple[JSON, ...]:
    return (
        objects.expression(names.ARCH, "In", "amd64"),
        objects.expression(names.INSTANCE_FAMILY, "In", *families),
        objects.expression(names.INSTANCE_SIZE, "In", "large", "xlarge", "2xlarge", "4xlarge"),
    )


def disruption(policy: str = "WhenEmptyOrUnderutilized", after: str = "0s") -> JSON:
    """The defaults, and the budget, are those that the API server gives a NodePool."""
    budgets = [{"nodes": "10%"}]
    return {
        "disruption": {"consolidationPolicy": policy, "consolidateAfter": after, "budgets": budgets}
    }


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
    "system": Pool(taints=dedicated_taints("system"), is_node_group=True),
    "default": Pool(
        requirements=allow("c6i", "m6i", "r6i"), spec=disruption() | {"limits": {"cpu": "1000"}}
    ),
    "spot": Pool(
        requirements=allow("c5", "c6a", "c6i", "m5", "m6a", "m6i"),
        capacity_type=names.SPOT,
        taints=dedicated_taints("spot"),
        spec=disruption(after="1m"),
    ),
    "batch": Pool(
        requirements=allow("c6i"),
        taints=dedicated_taints("batch"),
        spec=disruption("WhenEmpty", "5m") | {"limits": {"cpu": "64"}},
    ),
}
NODE_TYPES = {
    "system": ["m6i.large"] * 2,
    "default": ["c6i.2xlarge"] * 2 + ["m6i.2xlarge"] + ["m6i.xlarge"] * 5 + ["c6i.xlarge"] * 2,
    "spot": ["c6i.xlarge"] * 3,
    "batch": ["c6i.xlarge"],
}
DOCUMENTED_NODES = {
    "shop/cart": "ip-10-0-29-153.ec2.internal",
    "analytics/export": "ip-10-0-13-200.ec2.internal",
}
"""The name of the node that runs the first pod of each of these workloads."""
DAEMONS = {
    "kube-system/aws-node": Workload(50, 64, kind="DaemonSet"),
    "kube-system/kube-proxy": Workload(100, 64, kind="DaemonSet"),
    "kube-system/ebs-csi-node": Workload(30, 120, kind="DaemonSet"),
    "monitoring/fluent-bit": Workload(100, 128, kind="DaemonSet"),
}
CART = Workload(500, 4096, kind="StatefulSet", pdb={"minAvailable": 3})
GUARDED = Workload(1000, 2048, pdb=ONE_AT_A_TIME)
KARPENTER = replace(GUARDED, memory=1024, pool="system", spec=host_anti_affinity("karpenter"))
ADD_ON = Workload(100, 128)
SLOW = {"terminationGracePeriodSeconds": 120}
WORKLOADS = (  # Each has a name and a number of replicas. They are placed in this order.
    ("shop/cart", 3, replace(CART, spec=host_anti_affinity("cart"))),
    ("monitoring/prometheus", 1, Workload(1000, 6144, kind="StatefulSet")),
    # Applications.
    ("search/query", 4, replace(GUARDED, memory=4096)),
    ("shop/recommender", 2, Workload(1500, 4096)),
    ("shop/storefront", 8, Workload(1000, 2048, pdb={"maxUnavailable": 2})),
    ("shop/checkout", 3, replace(GUARDED, spec=zone_spread("checkout"))),
    ("shop/catalog", 5, replace(GUARDED, cpu=750)),
    ("billing/payments", 2, Workload(500, 1024, pdb={"minAvailable": 1})),
    ("shop/inventory", 3, Workload(500, 1024)),
    ("shop/accounts", 2, Workload(500, 1024)),
    ("shop/reviews", 2, Workload(250)),
    ("shop/shipping", 2, Workload(250)),
    ("shop/notifications", 2, Workload(100, 256)),
    ("shop/cms", 1, Workload(500, 1024)),
    ("billing/invoicer", 1, Workload(250, 1024, pdb={"minAvailable": 1})),
    ("shop/admin", 1, Workload(250)),
    ("shop/mailer", 1, Workload(100, 256)),
    ("default/profiler", 1, Workload(100, 256, kind="Pod")),
    # Background work.
    ("shop/order-worker", 3, Workload(1000, 2048, pool="spot", spec=SLOW)),
    ("media/thumbnails", 6, Workload(500, pool="spot")),
    ("search/indexer", 2, Workload(500, 1024, pool="spot")),
    ("analytics/export", 1, Workload(3000, 4096, kind="Job", pool="batch", annotations=PROTECTED)),
    # Add-ons.
    ("kube-system/karpenter", 2, KARPENTER),
    ("kube-system/coredns", 2, replace(ADD_ON, pool="system", pdb=ONE_AT_A_TIME)),
    ("ingress/nginx", 3, Workload(500, pdb=ONE_AT_A_TIME, spec=host_anti_affinity("nginx"))),
    ("kube-system/ebs-csi-controller", 2, replace(ADD_ON, pdb=ONE_AT_A_TIME)),
    ("kube-system/aws-load-balancer-controller", 2, ADD_ON),
    ("kube-system/metrics-server", 1, ADD_ON),
    ("kube-system/external-dns", 1, ADD_ON),
    ("cert-manager/cert-manager", 1, ADD_ON),
    ("cert-manager/cainjector", 1, ADD_ON),
    ("cert-manager/webhook", 1, ADD_ON),
    ("monitoring/kube-state-metrics", 1, ADD_ON),
    ("monitoring/grafana", 1, Workload(250)),
)


def node_name(zone: int, rng: Random) -> str:
    return f"ip-10-0-{32 * zone + rng.randrange(32)}-{rng.randrange(4, 255)}.ec2.internal"


def build_cluster(rng: Random) -> Sketch:
    """Put each replica on a random node with room, in the next zone if that has such a node."""
    nodes, free = {}, {}
    for pool, types in NODE_TYPES.items():
        for number, instance_type in enumerate(types):
            name = node_name(number % 3, rng)
            hours = rng.randrange(3, 12 if pool == "batch" else 650)
            nodes[name] = Node(pool, instance_type, "abc"[number % 3], days=hours / 24)
            allocatable = sketch.TYPES[instance_type].allocatable
            free[name] = (
                allocatable["cpu"] - sum(daemon.cpu for daemon in DAEMONS.values()),
                allocatable["memory"] // objects.MIB
                - sum(daemon.memory for daemon in DAEMONS.values()),
            )
    placements: dict[str, list[str]] = {}
    for offset, (key, replicas, workload) in enumerate(WORKLOADS):
        pool = workload.pool or "default"
        chosen = placements.setdefault(key, [])
        for number in range(offset, offset + replicas):
            fitting = [
                name
                for name, (cpu, memory) in free.items()
                if nodes[name].pool == pool
                if cpu >= workload.cpu and memory >= workload.memory
                if name not in chosen or "affinity" not in workload.spec
            ]
            fitting = [name for name in fitting if nodes[name].zone == "abc"[number % 3]] or fitting
            (name,) = rng.choices(fitting, [free[candidate][0] for candidate in fitting])
            free[name] = (free[name][0] - workload.cpu, free[name][1] - workload.memory)
            chosen.append(name)
    renamed = {name: name for name in nodes}
    renamed |= {placements[key][0]: name for key, name in DOCUMENTED_NODES.items()}
    workloads = {
        key: replace(workload, nodes=tuple(renamed[name] for name in placements[key]))
        for key, _, workload in WORKLOADS
    }
    nodes = {renamed[name]: node for name, node in nodes.items()}
    return Sketch("karpenter", POOLS, nodes, DAEMONS | workloads)


def dump() -> bytes:
    rng = Random(SEED)
    selects_nothing = sketch.make_pdb("shop/wishlist", {"minAvailable": 2}, pods=0)
    return sketch.dump(build_cluster(rng), [selects_nothing])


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
