"""Pod sizes, replica counts and instance types for generated clusters.

They are drawn from histograms of public data, loaded lazily. ``data/histograms.json`` names the
sources.
"""

from collections.abc import Iterable
from functools import cache
from importlib import resources as files
from typing import NamedTuple

import msgspec

from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.resources import CPU, MEMORY
from unmoor.sim.clusters.profile import ClusterProfile

MIB = 2**20
CPU_STEP_MILLI, MEMORY_STEP_MIB = 10, 8
INSTANCE_TYPES_PER_CLUSTER = 6


class PodSize(NamedTuple):
    """The requests of one pod."""

    cpu_milli: int
    memory_mib: int

    def scaled(self, factor: float) -> PodSize:
        """Return the size times ``factor``, rounded to typical increments."""
        return PodSize(
            max(round(self.cpu_milli * factor / CPU_STEP_MILLI), 1) * CPU_STEP_MILLI,
            max(round(self.memory_mib * factor / MEMORY_STEP_MIB), 1) * MEMORY_STEP_MIB,
        )


class _Histograms(msgspec.Struct, frozen=True):
    services: tuple[tuple[int, int, int], ...]
    batch: tuple[tuple[int, int, int], ...]
    replicas: tuple[tuple[int, int], ...]
    categories: tuple[tuple[str, int], ...]


@cache
def _histograms() -> _Histograms:
    text = files.files("unmoor.sim").joinpath("data/histograms.json").read_bytes()
    return msgspec.json.decode(text, type=_Histograms)


class WorkloadSampler:
    """Draws workload sizes and replica counts."""

    def __init__(self, profile: ClusterProfile, max_size: PodSize) -> None:
        """Exclude pods larger than ``max_size``."""
        self._rng = profile.rng("sizes")
        self._replicas_rng = profile.rng("replicas")
        self._batch, self._max_replicas = profile.batch, profile.replicas
        self._tables = {kind: get_pod_sizes(max_size, is_batch=kind) for kind in (True, False)}
        self._replicas = _histograms().replicas

    def next_size(self) -> PodSize:
        is_batch = self._rng.random() < self._batch
        sizes, weights = zip(*self._tables[is_batch], strict=True)
        (size,) = self._rng.choices(sizes, weights)
        return PodSize(*size)

    def next_replicas(self) -> int:
        counts, weights = zip(*self._replicas, strict=True)
        (count,) = self._replicas_rng.choices(counts, weights)
        return min(int(count), self._max_replicas) if self._max_replicas else int(count)


def get_pod_sizes(max_size: PodSize, *, is_batch: bool) -> list[tuple[tuple[int, int], int]]:
    """Return the weighted sizes up to ``max_size``, or the smallest if there are none."""
    table = _histograms().batch if is_batch else _histograms().services
    fitting = [
        ((cpu, memory), weight)
        for cpu, memory, weight in table
        if cpu <= max_size.cpu_milli and memory <= max_size.memory_mib
    ]
    return fitting or [(min((cpu, memory) for cpu, memory, _ in table), 1)]


def pick_instance_types(
    profile: ClusterProfile, types: Iterable[InstanceType]
) -> tuple[InstanceType, ...]:
    """Pick instance types that are offered in every zone, both spot and on-demand.

    Raises ValueError if none is within the profile's CPU range.
    """
    rng = profile.rng("types")
    min_cpu, max_cpu = (1000 * cpus for cpus in profile.cpus)
    weights = dict(_histograms().categories)
    eligible = [
        it
        for it in types
        if min_cpu <= it.capacity[CPU] <= max_cpu
        and it.labels.get(names.INSTANCE_CATEGORY) in weights
        and _is_offered_everywhere(it)
    ]
    if not eligible:
        raise ValueError(
            f"no instance type with {profile.cpus[0]} to {profile.cpus[1]} CPUs is offered in "
            "every zone"
        )
    type_weights = [weights[it.labels[names.INSTANCE_CATEGORY]] for it in eligible]
    picked: dict[str, InstanceType] = {}
    while len(picked) < min(INSTANCE_TYPES_PER_CLUSTER, len(eligible)):
        (it,) = rng.choices(eligible, type_weights)
        picked.setdefault(it.name, it)
    return tuple(sorted(picked.values(), key=lambda it: it.name))


def common_zones(types: tuple[InstanceType, ...]) -> tuple[str, ...]:
    """Return the zones that offer all of the types."""
    zone_sets = [{offering.zone for offering in instance_type.offerings} for instance_type in types]
    return tuple(sorted(set.intersection(*zone_sets)))


def _is_offered_everywhere(instance_type: InstanceType) -> bool:
    offered = {
        (o.zone, o.capacity_type) for o in instance_type.offerings if o.price_usd_per_h is not None
    }
    zones = {zone for zone, _ in offered}
    return len(zones) > 1 and len(offered) == len(zones) * 2


def max_pod_size(types: tuple[InstanceType, ...], fraction: float) -> PodSize:
    """Return a fraction of the largest allocatable CPU and memory."""
    return PodSize(
        int(fraction * max(instance_type.allocatable[CPU] for instance_type in types)),
        int(fraction * max(instance_type.allocatable[MEMORY] for instance_type in types)) // MIB,
    )
