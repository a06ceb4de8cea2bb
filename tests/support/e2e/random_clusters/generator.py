"""Draws clusters of the shapes that Karpenter's users have.

A case has a namespace, a node label and a taint with its name, so that many can share a control
plane. Karpenter first provisions its workloads on nodes of one size. Then the workloads scale in,
the pools get their final specs, and some of them drift.
"""

from copy import deepcopy  # noqa: TID251 - these manifests are not shared
from random import Random
from typing import NamedTuple

from tests.support.e2e.karpenter import TYPES, deployment, node_pool, requirement
from unmoor.model import names

CASE = "example.com/case"
DEDICATED = "example.com/dedicated"
ADMITTED_CPU = "example.com/admitted-cpu"
ZONES = ("us-east-1a", "us-east-1b", "us-east-1c")
FAMILIES = ("c6a", "m5", "r6a")
POOL_NAMES = ("apps", "default", "general", "on-demand", "reserved", "spot")
DRIVER = "disk.example.com"
CLOSED = {"nodes": "0", "reasons": ["Empty", "Drifted", "Underutilized"]}
"""The first budget of every pool, which is removed while a controller may disrupt the case."""
LARGE_SEED_INTERVAL = 4
"""The multiples of this number draw a large case."""
MIN_LARGE_PODS, MAX_LARGE_PODS = 30, 100
"""A large case has this many workload pods, both before and after it scales in."""
LARGE_SCALE = 7
"""A large case has about this many times the pods of a small one."""
MAX_REPLICAS = 5


class Case(NamedTuple):
    """The manifests before and after the change, and an overlay's percentages by family."""

    seed: int
    spot_to_spot: bool
    before: list[dict]
    after: list[dict]
    price_adjustments: dict[str, int]
    scale: int

    @property
    def name(self) -> str:
        return f"case-{self.seed}"

    @property
    def pools(self) -> list[str]:
        return [obj["metadata"]["name"] for obj in self.after if obj["kind"] == "NodePool"]


def draw_case(seed: int) -> Case:
    rng, name = Random(f"random-cluster/{seed}"), f"case-{seed}"
    scale = 1 if seed % LARGE_SEED_INTERVAL else LARGE_SCALE
    spot_to_spot = rng.random() < 0.2
    pool_names = rng.sample(POOL_NAMES, rng.choice((1, 2, 2, 3)))
    pools = [_draw_pool(rng, name, n, scale, is_first=n == pool_names[0]) for n in pool_names]
    price_adjustments = (
        {rng.choice(FAMILIES): rng.choice((-40, -25, 30))} if rng.random() < 0.25 else {}
    )
    fixed = [_manifest("v1", "Namespace", name)]
    fixed += [
        _build_overlay(name, family, percent) for family, percent in price_adjustments.items()
    ]
    if rng.random() < 0.6:
        fixed.append(_draw_daemon_set(rng, name))
    workloads = []
    for workload, *others in _draw_workloads(rng, name, pools, is_large=scale > 1):
        workloads.append(workload)
        fixed += others
    # A pool that is added only after the provisioning competes with nodes that already exist.
    early = [
        pool for pool in pools if pool is pools[0] or _is_dedicated(pool) or rng.random() < 0.7
    ]
    before = [*fixed, *(_restrict(rng, pool) for pool in early), *deepcopy(workloads)]
    _scale_in(rng, workloads, MIN_LARGE_PODS if scale > 1 else 1)
    _change_pools(rng, pools, scale)
    return Case(seed, spot_to_spot, before, [*pools, *workloads], price_adjustments, scale)


def _draw_workloads(rng, case, pools, *, is_large):
    """Return the manifests of each workload."""
    if not is_large:
        return [[*_draw_workload(rng, case, index, pools)] for index in range(rng.randint(2, 4))]
    drawn, pods = [], rng.randint(MAX_LARGE_PODS // 2, MAX_LARGE_PODS - MAX_REPLICAS)
    while sum(workload["spec"]["replicas"] for workload, *_ in drawn) < pods:
        drawn.append([*_draw_workload(rng, case, len(drawn), pools)])
    return drawn


def _scale_in(rng, workloads, min_pods):
    counts = []
    while sum(counts) < min_pods:
        counts = [rng.randint(1, workload["spec"]["replicas"]) for workload in workloads]
    for workload, count in zip(workloads, counts, strict=True):
        workload["spec"]["replicas"] = count


def build_shared_objects(feature_gates: str) -> list[dict]:
    """Return the admission policy, the CSI driver, and a Deployment with Karpenter's options."""
    api, name = "admissionregistration.k8s.io/v1", "admitted-cpu"
    path, cpu = "/spec/containers/0/resources/requests/cpu", "object.metadata.annotations"
    patch = f'[JSONPatch{{op: "replace", path: "{path}", value: {cpu}["{ADMITTED_CPU}"]}}]'
    pods = {
        "apiGroups": [""],
        "apiVersions": ["v1"],
        "operations": ["CREATE"],
        "resources": ["pods"],
    }
    condition = f'has({cpu}) && "{ADMITTED_CPU}" in {cpu}'
    policy = {
        "matchConstraints": {"resourceRules": [pods]},
        "matchConditions": [{"name": "annotated", "expression": condition}],
        "reinvocationPolicy": "Never",
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": patch}}],
    }
    karpenter = deployment("karpenter", pool="none", replicas=0)
    [container] = karpenter["spec"]["template"]["spec"]["containers"]
    container["env"] = [{"name": "FEATURE_GATES", "value": feature_gates}]
    return [
        _manifest(api, "MutatingAdmissionPolicy", name, spec=policy),
        _manifest(api, "MutatingAdmissionPolicyBinding", name, spec={"policyName": name}),
        _manifest("storage.k8s.io/v1", "CSIDriver", DRIVER, spec={"attachRequired": False}),
        karpenter,
    ]


def _manifest(api_version, kind, name, namespace="", **fields):
    metadata = {"name": name} | ({"namespace": namespace} if namespace else {})
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}


def _draw_pool(rng, case, name, scale, *, is_first):
    """The first pool has every zone and no other taint, so that it accepts most pods."""
    families = rng.sample(FAMILIES, rng.randint(1, 3))
    sizes = ["xlarge", "2xlarge", *(size for size in ("large", "4xlarge") if rng.random() < 0.7)]
    both = (names.ON_DEMAND, names.SPOT)
    capacity_types = rng.choice((both, both, both[:1], both[:1], both[1:]))
    zones = ZONES if is_first or rng.random() < 0.8 else rng.sample(ZONES, 2)
    disruption = {
        "consolidationPolicy": "WhenEmpty" if rng.random() < 0.08 else "WhenEmptyOrUnderutilized",
        "budgets": [CLOSED, {"nodes": rng.choice(("10%", "2", "100%"))}],
    }
    pool = node_pool(f"{case}-{name}", disruption=disruption)
    template = pool["spec"]["template"]
    template["metadata"]["labels"][CASE] = case
    template["spec"]["taints"] = [{"key": CASE, "value": case, "effect": "NoSchedule"}]
    template["spec"]["requirements"] = [
        requirement(names.INSTANCE_TYPE, *(f"{f}.{size}" for f in families for size in sizes)),
        requirement(names.CAPACITY_TYPE, *capacity_types),
        requirement(names.ZONE, *zones),
    ]
    if rng.random() < 0.4:
        pool["spec"]["weight"] = rng.choice((10, 50, 100))
    if not is_first and rng.random() < 0.25:
        template["metadata"]["labels"][DEDICATED] = name
        template["spec"]["taints"].append({"key": DEDICATED, "effect": "NoSchedule"})
    elif not is_first and rng.random() < 0.35:
        pool["spec"]["limits"] = {"cpu": scale * rng.choice((5, 9, 17))}
    return pool


def _is_dedicated(pool):
    return DEDICATED in pool["spec"]["template"]["metadata"]["labels"]


def _restrict(rng, pool):
    """Return a copy that allows one size, so that the workloads need several nodes."""
    pool, size = deepcopy(pool), rng.choice((".xlarge", ".xlarge", ".2xlarge"))
    types = pool["spec"]["template"]["spec"]["requirements"][0]
    types["values"] = [name for name in types["values"] if name.endswith(size)]
    return pool


def _change_pools(rng, pools, scale):
    if rng.random() < 0.12:
        pools[0]["spec"]["limits"] = {"cpu": scale * rng.choice((17, 25, 33))}
    if rng.random() < 0.45:
        for pool in rng.sample(pools, rng.randint(1, len(pools))):
            pool["spec"]["template"]["metadata"]["labels"]["example.com/image"] = "new"


def _build_overlay(case, family, percent):
    types = (name for name in TYPES if name.startswith(f"{family}."))
    spec = {
        "requirements": [requirement(CASE, case), requirement(names.INSTANCE_TYPE, *types)],
        "priceAdjustment": f"{percent:+}%",
    }
    return _manifest("karpenter.sh/v1alpha1", "NodeOverlay", case, spec=spec)


def _build_workload(case, name, cpu_m, memory_mi):
    workload = deployment(name, pool="", cpu=f"{cpu_m}m")
    workload["metadata"]["namespace"] = case
    template = workload["spec"]["template"]
    template["metadata"]["annotations"] = {}
    template["spec"]["containers"][0]["resources"]["requests"]["memory"] = f"{memory_mi}Mi"
    template["spec"]["nodeSelector"] = {CASE: case}
    template["spec"]["tolerations"] = [{"key": CASE, "value": case}]
    return workload


def _draw_daemon_set(rng, case):
    agent = _build_workload(case, "agent", rng.choice((100, 250, 500)), 256) | {"kind": "DaemonSet"}
    del agent["spec"]["replicas"]
    agent["spec"]["template"]["spec"]["tolerations"].append(
        {"key": DEDICATED, "operator": "Exists"}
    )
    return agent


def _draw_workload(rng, case, index, pools):
    """Yield a Deployment or StatefulSet, and then its volumes and its PDB."""
    name, cpu_m = f"app-{index}", rng.choice((250, 500, 500, 1000, 1000, 1500, 2000, 3000))
    workload = _build_workload(case, name, cpu_m, min(cpu_m * rng.choice((1, 2, 4)), 5000))
    workload["spec"]["replicas"] = rng.randint(2, MAX_REPLICAS if cpu_m < 2000 else 3)
    template = workload["spec"]["template"]
    yield workload
    dedicated = [pool for pool in pools if _is_dedicated(pool)]
    if dedicated and rng.random() < 0.4:
        template["spec"]["tolerations"].append({"key": DEDICATED, "operator": "Exists"})
        if rng.random() < 0.6:
            labels = dedicated[0]["spec"]["template"]["metadata"]["labels"]
            template["spec"]["nodeSelector"][DEDICATED] = labels[DEDICATED]
    elif rng.random() < 0.15:
        allowed = pools[0]["spec"]["template"]["spec"]["requirements"][1]["values"]
        template["spec"]["nodeSelector"][names.CAPACITY_TYPE] = allowed[0]
    elif rng.random() < 0.18:
        yield from _add_volumes(rng, workload)
    if rng.random() < 0.6 and workload["kind"] == "Deployment":
        template["spec"] |= _draw_placement(rng, name, f"app-{max(index - 1, 0)}")
    if rng.random() < 0.2:
        _change_at_admission(rng, template, cpu_m)
    if (draw := rng.random()) < 0.06:
        template["metadata"]["annotations"][names.DO_NOT_DISRUPT] = names.TRUE
    elif draw < 0.3:
        spec = {"selector": workload["spec"]["selector"], "maxUnavailable": int(draw > 0.1)}
        yield _manifest("policy/v1", "PodDisruptionBudget", name, case, spec=spec)


def _add_volumes(rng, workload):
    """Turn the workload into a StatefulSet, and yield a zonal volume for each replica."""
    name, case = workload["metadata"]["name"], workload["metadata"]["namespace"]
    size = {"storage": "1Gi"}
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    claim_spec = common | {"resources": {"requests": size}}
    workload["kind"] = "StatefulSet"
    workload["spec"]["podManagementPolicy"] = "Parallel"
    workload["spec"]["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": claim_spec}]
    for ordinal in range(workload["spec"]["replicas"]):
        claim, volume = f"data-{name}-{ordinal}", f"{case}-{name}-{ordinal}"
        terms = [{"matchExpressions": [requirement(names.ZONE, rng.choice(ZONES))]}]
        spec = common | {
            "capacity": size,
            "csi": {"driver": DRIVER, "volumeHandle": volume},
            "nodeAffinity": {"required": {"nodeSelectorTerms": terms}},
        }
        yield _manifest("v1", "PersistentVolume", volume, spec=spec)
        bound = claim_spec | {"volumeName": volume}
        yield _manifest("v1", "PersistentVolumeClaim", claim, case, spec=bound)


def _draw_placement(rng, name, other):
    """Return one hard or soft rule for the pods of ``name``. Affinity is to those of ``other``."""
    key = rng.choice((names.ZONE, names.HOSTNAME))
    own = {"labelSelector": {"matchLabels": {"app": name}}, "topologyKey": key}
    near = {"labelSelector": {"matchLabels": {"app": other}}, "topologyKey": names.ZONE}
    label = rng.choice(
        (requirement(names.CAPACITY_TYPE, names.ON_DEMAND), requirement(names.ZONE, ZONES[1]))
    )
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    preferred = "preferredDuringSchedulingIgnoredDuringExecution"
    spreads = [
        {"topologySpreadConstraints": [own | {"maxSkew": 1, "whenUnsatisfiable": action}]}
        for action in ("DoNotSchedule", "ScheduleAnyway")
    ]
    affinities = (
        {"podAntiAffinity": {required: [own | {"topologyKey": names.HOSTNAME}]}},
        {"podAntiAffinity": {preferred: [{"weight": 100, "podAffinityTerm": own}]}},
        {"podAffinity": {required: [near]}},
        {"podAffinity": {preferred: [{"weight": 50, "podAffinityTerm": near}]}},
        {
            "nodeAffinity": {
                preferred: [{"weight": 100, "preference": {"matchExpressions": [label]}}]
            }
        },
    )
    return rng.choice([*spreads, *spreads, *({"affinity": rule} for rule in affinities)])


def _change_at_admission(rng, template, cpu_m):
    """The pods keep the drawn request, and the template gets a larger or smaller one."""
    template["metadata"]["annotations"][ADMITTED_CPU] = f"{cpu_m}m"
    requests = template["spec"]["containers"][0]["resources"]["requests"]
    requests["cpu"] = f"{round(cpu_m * rng.choice((0.5, 2, 4)))}m"
    if rng.random() < 0.5:
        template["metadata"]["annotations"][names.VPA_UPDATES] = "container 0: cpu request"
