"""Generates cases that together have every feasible pair of values.

An exception would hide a fault of the other values in its case. So the pairs are first covered by
ordinary workloads, and only the remaining ones by those that fall under an exception. The good
days come first, and the bad days then cover every pair that has one of their own values.
"""

from dataclasses import asdict, dataclass, replace
from itertools import combinations
from random import Random

ZONE_COUNT = 3
SMALL_PODS = 1000
"""So many of the neighbours' pods fit on a node that they never need one of their own."""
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
BAD_DAY_DIMENSIONS = {
    "cause": (
        "none",
        *(
            f"{origin}/{lasts}"
            for origin in ("image", "workload", "deploy")
            for lasts in ("5m", "5d")
        ),
    ),
    "symptom": ("crash", "pull", "unready"),
    "neighbours": ("none", "healthy", "broken", "locked"),
    "quota": ("none", "one-spare", "full"),
    "change": ("none", "deploy", "scale-up", "scale-down", "pdb", "pdb-max-0"),
    "max_wait": ("auto", "set"),
}
"""A cause and its duration are one value, so that each origin meets each other value for days."""
SLOW_S = (150, 330, 600)
"""Pods that need this long to start or to stop outlast one of unmoor's timeouts."""
SLOW_CASES = 10
PREFERRED = {("volume", "none"), ("placement", "none")}
"""These win ties, so that many cases have several pods on one node."""
PREFERRED_ON_BAD_DAYS = PREFERRED | {("method", "drift"), ("pdb", "none")}
"""Only drift has a canary, and a PDB would hold the floor in unmoor's place."""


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
    cause: str = "none"
    """Why new pods fail, and for how long: the new nodes, the workload itself, or a deploy."""
    symptom: str = "crash"
    neighbours: str = "none"
    """With "broken" or "locked", a third neighbour fails for as long as the cause lasts."""
    quota: str = "none"
    change: str = "none"
    """What happens to the workload once its first pod moves. "pdb" means that it gets its PDB."""
    max_wait: str = "auto"

    @property
    def origin(self):
        return self.cause.partition("/")[0]

    @property
    def has_failing_pods(self):
        return self.cause != "none" or self.neighbours in {"broken", "locked"}

    @property
    def lasts_days(self):
        return self.has_failing_pods and not self.cause.endswith("/5m")

    @property
    def is_bad_day(self):
        return {self.cause, self.neighbours, self.quota, self.change} != {"none"}

    @property
    def is_slow(self):
        return max(self.start_s, self.stop_s) >= min(SLOW_S)

    @property
    def is_deployed(self):
        return "deploy" in {self.origin, self.change}

    @property
    def final_replicas(self):
        return self.replicas + {"scale-up": 1, "scale-down": -1}.get(self.change, 0)

    @property
    def at_smallest(self):
        """A workload that is scaled is judged by the floor of its smaller size."""
        return replace(self, replicas=min(self.replicas, self.final_replicas), change="none")

    @property
    def is_deployment(self):
        return self.kind == "Deployment"

    @property
    def must_share_a_node(self):
        return self.volume == "ReadWriteOnce" and self.replicas > 1

    @property
    def has_deadline(self):
        is_forcing = self.method in {"drift", "expiration", "drain"} or self.origin == "image"
        return self.node_grace_s is not None and is_forcing

    def list_neighbours(self):
        """Return the other workloads of the pool by the ends of their names."""
        if self.neighbours == "none":
            return {}
        shared = ("node_grace_s", "budget", "mode", "method", "symptom", "quota", "max_wait")
        healthy = Case(**{name: getattr(self, name) for name in shared}, pods_per_node=SMALL_PODS)
        failing = replace(healthy, cause="workload/5d" if self.lasts_days else "workload/5m")
        if self.origin == "image":
            healthy = failing = replace(healthy, cause=self.cause)
        found = {"api": healthy, "db": replace(healthy, kind="StatefulSet/Parallel")}
        if self.neighbours == "broken":
            found["broken"] = replace(failing, replicas=2)
        if self.neighbours == "locked":
            symptom = "crash" if self.symptom == "crash" else "unready"
            found["locked"] = replace(failing, replicas=1, symptom=symptom)
        return found

    def describe(self):
        shown = DIMENSIONS | BAD_DAY_DIMENSIONS if self.is_bad_day else DIMENSIONS
        return " ".join(f"{name}={value}" for name, value in asdict(self).items() if name in shown)


FIXED_CASES = (
    Case(replicas=1),
    Case(replicas=3),
    Case(replicas=2, pdb="min-all", service="Local", method="consolidation"),
    Case(kind="StatefulSet/Parallel", replicas=8, pdb="min-1"),
    Case(replicas=5, strategy="unavailable-0", pod_grace_s=120, node_grace_s=120),
    Case(replicas=3, placement="zone-spread", method="drain"),
)
"""These common workloads depend on three or more values, so no pair guarantees them."""
FIXED_BAD_DAYS = (
    Case(replicas=3, cause="image/5d", symptom="unready"),
    Case(replicas=1, cause="image/5d"),
    Case(replicas=3, pods_per_node=2, cause="image/5d", neighbours="healthy", max_wait="set"),
    Case(replicas=3, cause="workload/5d", neighbours="healthy"),
    Case(replicas=3, cause="workload/5d", symptom="pull", neighbours="healthy"),
    Case(replicas=2, cause="deploy/5d"),
    Case(replicas=3, pods_per_node=1, neighbours="broken"),
    Case(replicas=3, pods_per_node=1, neighbours="locked", symptom="unready"),
    Case(kind="StatefulSet/Parallel", cause="image/5d", symptom="pull"),
    Case(kind="StatefulSet/Parallel", cause="workload/5d", neighbours="healthy"),
)


def is_feasible(values):
    """Return whether some workload with these values is valid and can run all its pods."""
    has_deployment_strategy = values.get("strategy") in {"unavailable-0", "surge-0", "recreate"}
    is_deployment = values.get("kind") == "Deployment" or has_deployment_strategy
    is_stateful = (
        values.get("kind") not in {None, "Deployment"} or values.get("volume") == "per-pod"
    )
    if is_deployment and is_stateful:
        return False
    change = values.get("change")
    if change == "pdb" and values.get("pdb") == "none":
        return False
    if change == "scale-down" and values.get("replicas") == 1:
        return False
    replicas = values.get("replicas", 2 if change == "scale-down" else 1) + (change == "scale-up")
    placement = values.get("placement", "none")
    if values.get("volume") == "ReadWriteOnce" and change == "scale-up":
        return False  # The new pod could start on another node than its siblings.
    if values.get("volume") == "ReadWriteOnce" and replicas > 1:
        return placement == "none" and replicas <= values.get("pods_per_node", replicas)
    return placement != "one-per-zone" or replicas <= ZONE_COUNT


def is_ordinary(values):
    """On a bad day, a deadline is always reached, and a quota always prevents some surge."""
    is_limited = values.get("node_grace_s") or values.get("quota", "none") != "none"
    if is_limited and values.get("cause", "none") != "none":
        return False
    return values.get("tolerates", "none") == "none" and values.get("volume") != "ReadWriteOnce"


def generate(seed, is_allowed=is_feasible):
    rng = Random(seed)
    covered = set()
    good_days = list(_cover(DIMENSIONS, PREFERRED, is_allowed, covered, rng))
    dimensions = DIMENSIONS | BAD_DAY_DIMENSIONS
    bad_days = _cover(dimensions, PREFERRED_ON_BAD_DAYS, is_allowed, covered, rng)
    return [*FIXED_CASES, *good_days, *FIXED_BAD_DAYS, *bad_days]


def generate_slow(seed):
    """Draw small workloads of slow pods. Pairing them with every value would take too long."""
    rng = Random(f"slow/{seed}")
    methods = tuple(method for method in DIMENSIONS["method"] if method != "expiration")
    return [Case(**draw(draw_slow(rng) | {"method": methods}, rng)) for _ in range(SLOW_CASES)]


def draw_slow(rng):
    """Return the choices for a workload whose pods are slow to start or to stop."""
    is_slow_to_start = {"start_s": SLOW_S}
    is_slow_to_stop = {"stop_s": SLOW_S, "pod_grace_s": (7200,)}
    return {"replicas": (1, 2, 3, 5)} | rng.choice((is_slow_to_start, is_slow_to_stop))


def draw(choices, rng):
    """Return the values of an ordinary workload. ``choices`` replace those of ``DIMENSIONS``."""
    while True:
        values = {name: rng.choice(options) for name, options in (DIMENSIONS | choices).items()}
        if is_feasible(values) and is_ordinary(values):
            return values


def _cover(dimensions, preferred, is_allowed, covered, rng):
    """Start each case from a pair that is still missing, until none is."""
    choices = [(name, value) for name, values in dimensions.items() for value in values]
    pairs = [(a, b) for a, b in combinations(choices, 2) if a[0] != b[0]]
    rng.shuffle(pairs)

    def rank(choice, values):
        added = sum(frozenset((choice, other)) not in covered for other in values.items())
        return added, choice in preferred, rng.random()

    for fits in (lambda values: is_allowed(values) and is_ordinary(values), is_allowed):
        for pair in pairs:
            if frozenset(pair) not in covered and fits(dict(pair)):
                values = _complete(dict(pair), dimensions, fits, rank, rng)
                covered.update(map(frozenset, combinations(values.items(), 2)))
                yield Case(**values)


def _complete(values, dimensions, is_allowed, rank, rng):
    """Give each other dimension the value that adds the most pairs."""
    missing = [name for name in dimensions if name not in values]
    rng.shuffle(missing)
    for name in missing:
        choices = [(name, v) for v in dimensions[name] if is_allowed(values | {name: v})]
        _, values[name] = max(choices, key=lambda choice: rank(choice, values))
    return values
