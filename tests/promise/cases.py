"""Generates cases that together have every feasible pair of values.

An exception would hide a fault of the other values in its case. So the pairs are first covered by
ordinary workloads, and only the remaining ones by those that fall under an exception.
"""

from dataclasses import asdict, dataclass
from itertools import combinations
from random import Random

ZONE_COUNT = 3
STRATEGIES = {
    "default": {},
    "unavailable-0": {"rollingUpdate": {"maxUnavailable": 0, "maxSurge": 2}},
    "surge-0": {"rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}},
    "unavailable-2": {"rollingUpdate": {"maxUnavailable": 2}},
    "unavailable-50%": {"rollingUpdate": {"maxUnavailable": "50%"}},
    "recreate": {"type": "Recreate"},
}
DIMENSIONS = {
    "kind": ("Deployment", "StatefulSet/OrderedReady", "StatefulSet/Parallel"),
    "replicas": (1, 2, 3, 5, 8),
    "strategy": tuple(STRATEGIES),
    "pdb": ("none", "min-1", "min-all", "min-50%", "max-1", "max-50%"),
    "min_ready_s": (0, 10),
    "start_s": (2, 12),
    "stop_s": (1, 15),
    "pod_grace_s": (5, 30, 120, 7200),
    "node_grace_s": (None, 120, 3600),
    "tolerates": ("none", "cordon", "all"),
    "placement": ("none", "one-per-node", "one-per-zone", "node-spread", "zone-spread"),
    "volume": ("none", "per-pod", "ReadWriteOnce", "ReadWriteMany"),
    "service": ("none", "Local"),
    "pods_per_node": (1, 2, 8),
    "budget": ("1", "100%"),
    "mode": ("beside", "standalone"),
    "method": ("drift", "expiration", "consolidation", "replace", "drain"),
}
PREFERRED = {("volume", "none"), ("placement", "none")}
"""These win ties, so that many cases have several pods on one node."""


@dataclass(frozen=True)
class Case:
    kind: str = "Deployment"
    replicas: int = 3
    strategy: str = "default"
    pdb: str = "none"
    min_ready_s: int = 0
    start_s: int = 2
    stop_s: int = 1
    pod_grace_s: int = 30
    node_grace_s: int | None = None
    tolerates: str = "none"
    placement: str = "none"
    volume: str = "none"
    service: str = "none"
    pods_per_node: int = 8
    """How many pods fit on a node."""
    budget: str = "1"
    mode: str = "beside"
    method: str = "drift"

    @property
    def is_deployment(self):
        return self.kind == "Deployment"

    @property
    def must_share_a_node(self):
        return self.volume == "ReadWriteOnce" and self.replicas > 1

    @property
    def has_deadline(self):
        return self.node_grace_s is not None and self.method in {"drift", "expiration", "drain"}

    def describe(self):
        return " ".join(f"{name}={value}" for name, value in asdict(self).items())


FIXED_CASES = (
    Case(replicas=1),
    Case(replicas=3),
    Case(replicas=2, pdb="min-all", service="Local", method="consolidation"),
    Case(kind="StatefulSet/Parallel", replicas=8, pdb="min-1"),
    Case(replicas=5, strategy="unavailable-0", pod_grace_s=120, node_grace_s=120),
)
"""These common workloads depend on three or more values, so no pair guarantees them."""


def is_feasible(values):
    """Return whether some workload with these values is valid and can run all its pods."""
    has_deployment_strategy = values.get("strategy") in {"unavailable-0", "surge-0", "recreate"}
    is_deployment = values.get("kind") == "Deployment" or has_deployment_strategy
    is_stateful = (
        values.get("kind") not in {None, "Deployment"} or values.get("volume") == "per-pod"
    )
    if is_deployment and is_stateful:
        return False
    replicas = values.get("replicas", 1)
    placement = values.get("placement", "none")
    if values.get("volume") == "ReadWriteOnce" and replicas > 1:
        return placement == "none" and replicas <= values.get("pods_per_node", replicas)
    return placement != "one-per-zone" or replicas <= ZONE_COUNT


def is_ordinary(values):
    return values.get("tolerates", "none") == "none" and values.get("volume") != "ReadWriteOnce"


def generate(seed, is_allowed=is_feasible):
    """Start each case from a pair that is still missing, until none is."""
    rng = Random(seed)
    choices = [(name, value) for name, values in DIMENSIONS.items() for value in values]
    pairs = [(a, b) for a, b in combinations(choices, 2) if a[0] != b[0]]
    rng.shuffle(pairs)
    covered = set()
    cases = list(FIXED_CASES)
    for fits in (lambda values: is_allowed(values) and is_ordinary(values), is_allowed):
        for pair in pairs:
            if frozenset(pair) not in covered and fits(dict(pair)):
                values = _complete(dict(pair), fits, covered, rng)
                covered.update(map(frozenset, combinations(values.items(), 2)))
                cases.append(Case(**values))
    return cases


def _complete(values, is_allowed, covered, rng):
    """Give each other dimension the value that adds the most pairs."""

    def rank(choice):
        added = sum(frozenset((choice, other)) not in covered for other in values.items())
        return added, choice in PREFERRED, rng.random()

    missing = [name for name in DIMENSIONS if name not in values]
    rng.shuffle(missing)
    for name in missing:
        choices = [(name, v) for v in DIMENSIONS[name] if is_allowed(values | {name: v})]
        _, values[name] = max(choices, key=rank)
    return values
