"""Karpenter's scheduling benchmark: its instance types, Provisioner and two pod sets.

The benchmark was rebuilt from its description. ``diverse_pods`` has five equal parts:
unconstrained, zone spread, host spread, zonal self-affinity and host anti-affinity. Each pod in the
first three parts has one of seven label values, and its spread constraint, if any, selects a value
that is drawn separately. All ``preference_pods`` have the same preferences, which cannot be
satisfied.
"""

from collections.abc import Callable
from random import Random

from unmoor.model import kinds, names
from unmoor.model.cloudprovider.types import InstanceType, Offering
from unmoor.model.core.meta import JSON
from unmoor.model.resources import CPU, EPHEMERAL_STORAGE, MEMORY, PODS
from unmoor.sim.clusters import objects
from unmoor.sim.fixtures import Manifest

INSTANCE_TYPE_COUNT = 400
GIB = 2**30
MIB = 2**20
PODS_PER_CPU = 10
CPU_RESERVED_MILLI = 100
MEMORY_RESERVED_BYTES = 10 * MIB
DISK_BYTES = 20 * GIB
USD_PER_CPU_H = 0.1
USD_PER_GB_H = 0.1
"""The hourly price of 10^9 bytes of memory."""
OFFERING_ZONES = (
    (names.SPOT, ("zone-1", "zone-2")),
    (names.ON_DEMAND, ("zone-1", "zone-2", "zone-3")),
)
"""The zones that offer each capacity type, all at the same price."""

NAMESPACE = "crowd"
PROVISIONER = "public"
CPUS_MILLI = (100, 250, 500, 1000, 1500)
MEMORIES_MIB = (100, 256, 512, 1024, 2048, 4096)
LETTERS = "abcdefg"
SPREAD_LABEL = "crowd.example/letter"
AFFINITY_LABEL = "crowd.example/friends"
ANTI_AFFINITY_LABELS = {"crowd.example/alone": "yes"}
PREFERENCE_LABELS = {"crowd.example/equal": "yes"}
PREFERENCE_POD_COUNT = 4000


def instance_types() -> tuple[InstanceType, ...]:
    """Return the 400 instance types, smallest first."""
    return tuple(_instance_type(cpus) for cpus in range(1, INSTANCE_TYPE_COUNT + 1))


def _instance_type(cpus: int) -> InstanceType:
    memory = 2 * cpus * GIB
    price = round(cpus * USD_PER_CPU_H + memory / 1e9 * USD_PER_GB_H, 6)
    capacity = {
        CPU: cpus * 1000,
        MEMORY: memory,
        PODS: cpus * PODS_PER_CPU,
        EPHEMERAL_STORAGE: DISK_BYTES,
    }
    reserved = {CPU: CPU_RESERVED_MILLI, MEMORY: MEMORY_RESERVED_BYTES}
    name = f"public-{cpus:03d}"
    return InstanceType(
        name=name,
        arch="amd64",
        capacity=capacity,
        allocatable={key: amount - reserved.get(key, 0) for key, amount in capacity.items()},
        offerings=tuple(
            Offering(zone=zone, capacity_type=capacity_type, price_usd_per_h=price)
            for capacity_type, zones in OFFERING_ZONES
            for zone in zones
        ),
        labels={names.INSTANCE_TYPE: name, names.ARCH: "amd64", names.OS: "linux"},
    )


def provisioner() -> Manifest:
    """Build the Provisioner: any type, any zone, spot or on-demand.

    It references a non-AWS template, because the AWS defaults restrict categories and generations.
    """
    spec = {
        "providerRef": {
            "apiVersion": f"{names.SIM_GROUP}/v1alpha1",
            "kind": "Template",
            "name": "default",
        },
        "requirements": [
            objects.expression(names.CAPACITY_TYPE, "In", names.SPOT, names.ON_DEMAND)
        ],
    }
    return objects.stored_object(kinds.PROVISIONERS, PROVISIONER, spec)


def diverse_pods(count: int, seed: int = 0) -> tuple[Manifest, ...]:
    """Build pending pods, a fifth with each kind of constraint. Any remainder is unconstrained."""
    rng = Random(f"public/diverse/{seed}")
    per_builder, remainder = divmod(count, len(_CONSTRAINT_BUILDERS))
    builders = []
    for index, builder in enumerate(_CONSTRAINT_BUILDERS):
        builders += [builder for _ in range(per_builder + (remainder if index == 0 else 0))]
    return tuple(_pod(index, builder, rng) for index, builder in enumerate(builders))


def preference_pods(count: int = PREFERENCE_POD_COUNT, seed: int = 0) -> tuple[Manifest, ...]:
    """Build pending pods that prefer one zone, their own host and their own zone."""
    rng = Random(f"public/preferring/{seed}")
    return tuple(_pod(index, _preferences, rng) for index in range(count))


def _pod(
    index: int, builder: Callable[[Random], tuple[dict[str, str], JSON]], rng: Random
) -> Manifest:
    labels, constraints = builder(rng)
    container = objects.container(
        "main", cpu_milli=rng.choice(CPUS_MILLI), memory_mib=rng.choice(MEMORIES_MIB)
    )
    spec = {"containers": [container], **constraints}
    return objects.pod(f"pod-{index:05d}", NAMESPACE, spec, labels=labels)


def _random_label(rng: Random) -> dict[str, str]:
    return {SPREAD_LABEL: rng.choice(LETTERS)}


def _unconstrained(rng: Random) -> tuple[dict[str, str], JSON]:
    return _random_label(rng), {}


def _spread(key: str, rng: Random) -> tuple[dict[str, str], JSON]:
    labels = _random_label(rng)
    constraint = {
        "topologyKey": key,
        "maxSkew": 1,
        "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": objects.selector(_random_label(rng)),
    }
    return labels, {"topologySpreadConstraints": [constraint]}


def _zone_spread(rng: Random) -> tuple[dict[str, str], JSON]:
    return _spread(names.ZONE, rng)


def _host_spread(rng: Random) -> tuple[dict[str, str], JSON]:
    return _spread(names.HOSTNAME, rng)


def _zone_affinity(rng: Random) -> tuple[dict[str, str], JSON]:
    labels = {AFFINITY_LABEL: rng.choice(LETTERS)}
    return labels, {"affinity": {"podAffinity": _required(labels, names.ZONE)}}


def _host_anti_affinity(rng: Random) -> tuple[dict[str, str], JSON]:
    del rng
    return ANTI_AFFINITY_LABELS, {
        "affinity": {"podAntiAffinity": _required(ANTI_AFFINITY_LABELS, names.HOSTNAME)}
    }


_CONSTRAINT_BUILDERS = (
    _unconstrained,
    _zone_spread,
    _host_spread,
    _zone_affinity,
    _host_anti_affinity,
)


def _term(labels: dict[str, str], key: str) -> JSON:
    return {"topologyKey": key, "labelSelector": objects.selector(labels)}


def _required(labels: dict[str, str], key: str) -> JSON:
    return {"requiredDuringSchedulingIgnoredDuringExecution": [_term(labels, key)]}


def _preferences(rng: Random) -> tuple[dict[str, str], JSON]:
    del rng
    zone = {"matchExpressions": [objects.expression(names.ZONE, "In", "zone-1")]}
    anti_affinity = [
        {"weight": weight, "podAffinityTerm": _term(PREFERENCE_LABELS, key)}
        for weight, key in ((10, names.HOSTNAME), (50, names.ZONE))
    ]
    preferred = "preferredDuringSchedulingIgnoredDuringExecution"
    return PREFERENCE_LABELS, {
        "affinity": {
            "nodeAffinity": {preferred: [{"weight": 100, "preference": zone}]},
            "podAntiAffinity": {preferred: anti_affinity},
        }
    }
