"""Draws a trace from a seed.

Demand never depends on the cluster, so every controller and setting sees the same trace. Each
workload has its own random generators, so a longer trace begins with the events of a shorter one.
"""

import heapq
import itertools
import math
import re
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from enum import StrEnum
from functools import cache, partial
from random import Random
from typing import NamedTuple

from unmoor.cloud.catalog.instance_types import all_ec2_types, on_demand_prices
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.moment import HOUR
from unmoor.sim.clusters.sizes import PodSize, get_pod_sizes
from unmoor.sim.traces import spot_market

VERSION = 4
"""Raise it when a seed gives another trace, so that the performance page says what is outdated."""
DEFAULT_DEPLOYMENTS = 120
PDB_SHARE = 0.5
"""The share of the multi-replica workloads that has a PDB."""
SPOT_SHARE = 0.5
MIN_AUTOSCALED_REPLICAS = 2
ANTI_AFFINITY_SHARE, SOFT_SPREAD_SHARE = 0.3, 0.2
"""A chart sets them whatever the number of replicas, and a workload may have both."""
SLOW_START_SHARE, SLOW_START_S = 0.2, (30, 180)
SLOW_STOPS = ((0.25, (20, 28)), (0.03, (120, 300)))
"""Shares of the workloads, each with the range of seconds that its pods take to stop."""

HOURS_PER_DAY, PEAK_HOUR = 24, 14
DAILY_AMPLITUDE = 0.3
"""Demand follows a cosine between 70% and 130% of its daily mean."""
NOISE_SIGMA, NOISE_MEMORY_S = 0.15, 600.0
"""The standard deviation and correlation time of the logarithm of each workload's load."""
HPA_INTERVAL_S, HPA_TOLERANCE, HPA_STABILIZATION_S = 60.0, 0.1, 300.0
"""The tolerance and the scale-down window are Kubernetes' defaults."""
PROTECTED_POD_LIFETIME_S = (120.0, 480.0)
JOB_RUN_S, JOB_COMPLETIONS, JOB_RETENTION_S = (60, 900), (1, 4), HOUR
"""How long each pod of a Job runs, how many must succeed, and the age at which it is deleted."""
BLOCKING_PDBS = (("minAvailable", 1), ("minAvailable", 1), ("maxUnavailable", 0))
"""The single replicas whose PDB allows no eviction get these fields in turn."""
DAY_S = HOURS_PER_DAY * HOUR
RESIZE_AGE_S = DAY_S / 2
"""How long before the start of a trace the requests of its resized workloads were changed."""
EARLIER_SIZE_FACTORS = (0.75, 1.25, 1.5, 2.0)
"""Earlier requests relative to today's. Right-sizing lowers most requests, and raises some."""


class TracePool(NamedTuple):
    """One of several NodePools, with the share of the Deployments that select it."""

    name: str
    share: float
    categories: str
    """The first letters of the trace's instance types that it allows."""
    allows_spot: bool = True


class TraceProfile(NamedTuple):
    """The pod sizes and instance types of a trace, and how much its workloads change.

    ``mean_cpu_milli`` is the CPU per Deployment at the start, from which replica counts follow.
    """

    is_batch: bool
    max_pod_size: PodSize
    mean_cpu_milli: int
    type_pattern: str
    """A regular expression for the names of the pool's instance types, which are all x86."""
    allows_spot: bool = True
    daemon_sets: tuple[tuple[str, PodSize], ...] = (("agent", PodSize(100, 128)),)
    autoscaled_share: float = 1.0
    """The share of the multi-replica workloads that follows the demand."""
    rollout_interval_s: float = 6 * HOUR
    """The mean time between two rollouts of one Deployment."""
    protected_pod_interval_s: float = 4 * HOUR
    """Divided by the number of Deployments, this is the mean time between two protected pods."""
    mean_age_s: float = 0.0
    """The mean time for which the workloads have run at the start."""
    resized_share: float = 0.0
    """The share of the workloads whose requests changed after their nodes were launched."""
    broken_share: float = 0.0
    """The share of the workloads that break for good when the trace starts."""
    spot_life_s: float = DAY_S
    """The mean time until a spot node is interrupted."""
    stateful_sets: tuple[int, ...] = ()
    """The replicas of each StatefulSet. These have no PDB, and never scale or deploy."""
    based_on: str = ""
    """The trace whose workloads and events this one has for the same seed."""
    default_deployments: int = DEFAULT_DEPLOYMENTS
    deployments_per_batch: int = 5
    """How many Deployments are provisioned together, which decides the size of the first nodes."""
    single_replica_share: float = 0.3
    pools: tuple[TracePool, ...] = ()
    """Without these, the trace has one NodePool, which no pod has to select."""
    zonal_share: float = 0.0
    """The number of StatefulSets with zonal volumes per Deployment. They run in ``DATA_POOL``."""
    job_interval_s: float = 0.0
    """Like ``protected_pod_interval_s``, for Jobs in ``BATCH_POOL``. With 0, there are none."""
    protected_share: float = 0.0
    """The share of the workloads that are single replicas with the do-not-disrupt annotation."""
    blocking_pdb_share: float = 0.0
    """The share of the workloads that are single replicas with a PDB that allows no eviction."""
    min_broken: int = 0
    """At least this many workloads break, whatever the size of the trace."""
    changes_during_rollouts: bool = False
    """Whether its events also happen while a replay rolls out a node image."""

    @property
    def instance_types(self) -> tuple[str, ...]:
        return _list_types(self.type_pattern)


@cache
def _list_types(pattern: str) -> tuple[str, ...]:
    """Return the matching types that have a price, ordered by family and then by size."""
    prices = on_demand_prices()
    priced = (t.name for t in all_ec2_types() if t.arch == "amd64" and t.name in prices)
    matching = (name for name in priced if re.fullmatch(pattern, name))
    return tuple(sorted(matching, key=lambda name: (name.partition(".")[0], prices[name], name)))


_SERVICES = TraceProfile(False, PodSize(4_000, 16_384), 4_000, r"(c6a|m5|r6a)\.(large|[24]?xlarge)")
_WIDE = _SERVICES._replace(
    type_pattern=r"[cmr][67][ai]\..*",
    daemon_sets=(
        *_SERVICES.daemon_sets,
        ("logs", PodSize(200, 256)),
        ("metrics", PodSize(200, 256)),
    ),
    based_on="services",
)
DATA_POOL = TracePool("data", 0.25, "mr", allows_spot=False)
BATCH_POOL = TracePool("batch", 0.15, "cm")
_MIXED = _WIDE._replace(
    mean_cpu_milli=2_600,
    type_pattern=r"[cmr][567][ai]?\.(|x|[2489]x|1[26]x)large",
    autoscaled_share=0.5,
    rollout_interval_s=2 * DAY_S,
    protected_pod_interval_s=DAY_S / 2,
    mean_age_s=3 * DAY_S,
    spot_life_s=7 * DAY_S,
    based_on="mixed",
    default_deployments=240,
    deployments_per_batch=30,
    single_replica_share=0.5,
    pools=(TracePool("default", 0.6, "cmr"), DATA_POOL, BATCH_POOL),
    zonal_share=0.04,
    job_interval_s=DAY_S / 2,
    protected_share=0.01,
    blocking_pdb_share=0.02,
    min_broken=1,
)
"""The main benchmark. Its shares were chosen before any controller ran on it: do not tune them."""
PROFILES = {
    "services": _SERVICES,
    "openb": TraceProfile(
        True, PodSize(32_000, 262_144), 28_000, r"(c6a|m5|r6a)\.(4|8|12|24)xlarge"
    ),
    "quiet": _SERVICES._replace(
        autoscaled_share=0.1,
        rollout_interval_s=60 * DAY_S,
        protected_pod_interval_s=5 * DAY_S,
        mean_age_s=60 * DAY_S,
        resized_share=0.2,
        spot_life_s=30 * DAY_S,
    ),
    "busy": _SERVICES._replace(
        rollout_interval_s=30 * 45.0,  # Thirty Deployments have a deploy every 45 s.
        protected_pod_interval_s=5 * DAY_S,
        based_on="services",
        changes_during_rollouts=True,
    ),
    "broken": _SERVICES._replace(broken_share=0.05, based_on="services"),
    "stateful": _SERVICES._replace(stateful_sets=(3, 1, 5, 1, 3, 1), based_on="services"),
    "wide": _WIDE,
    "wide-on-demand": _WIDE._replace(allows_spot=False),
    "mixed": _MIXED,
    "mixed-unblocked": _MIXED._replace(blocking_pdb_share=0.0),
}


class TraceWorkload(NamedTuple):
    """A Deployment, with its replicas at the start of the trace.

    It was created ``age_s`` before that, with pods of ``earlier_size`` if it has been resized.
    """

    name: str
    size: PodSize
    replicas: int
    has_pdb: bool
    allows_spot: bool
    age_s: float = 0.0
    earlier_size: PodSize | None = None
    has_anti_affinity: bool = False
    """Whether its pods prefer different nodes."""
    has_soft_spread: bool = False
    """Whether its pods prefer to be spread evenly over the zones."""
    start_s: int = 0
    """How long its new pods need to become ready, or 0 for the usual few seconds."""
    stop_s: int = 0
    """Likewise, how long its pods need to exit after SIGTERM."""
    pool: str = ""
    is_protected: bool = False
    blocking_pdb: tuple[str, int] | None = None


class ScaleEvent(NamedTuple):
    """An autoscaler sets the replicas of a Deployment."""

    at_s: float
    name: str
    replicas: int


class RolloutEvent(NamedTuple):
    """A Deployment gets a new pod template."""

    at_s: float
    name: str
    revision: int


class PodStartEvent(NamedTuple):
    """A pod with the do-not-disrupt annotation is created, as for a CI job."""

    at_s: float
    name: str
    size: PodSize
    allows_spot: bool


class PodEndEvent(NamedTuple):
    """A protected pod is deleted."""

    at_s: float
    name: str


class JobStartEvent(NamedTuple):
    """A Job is created. Each of its pods runs for ``run_s``, and an evicted one starts over."""

    at_s: float
    name: str
    size: PodSize
    completions: int
    run_s: int


class JobDeleteEvent(NamedTuple):
    """A Job is deleted with its pods, usually long after it has finished."""

    at_s: float
    name: str


class Breakage(StrEnum):
    """How a Deployment is broken. Unless it is never ready, one of its pods goes on serving."""

    IMAGE_GONE = "image gone"
    REFUSED = "creation refused"
    NEVER_READY = "never ready"


class BreakEvent(NamedTuple):
    """A Deployment loses pods, and no new one works from now on, whatever its template."""

    at_s: float
    name: str
    breakage: Breakage


type TraceEvent = (
    ScaleEvent
    | RolloutEvent
    | PodStartEvent
    | PodEndEvent
    | BreakEvent
    | JobStartEvent
    | JobDeleteEvent
)


class TraceEvents:
    """Events that are drawn anew by each iteration, so that a long trace needs no more memory."""

    def __init__(self, draw_streams: Callable[[], Iterator[Iterator[TraceEvent]]]) -> None:
        self._draw_streams = draw_streams

    def __iter__(self) -> Iterator[TraceEvent]:
        yield from heapq.merge(*self._draw_streams(), key=lambda event: (event.at_s, event.name))

    def __len__(self) -> int:
        return sum(1 for stream in self._draw_streams() for _ in stream)


class Trace(NamedTuple):
    """Workloads and their events, in the order of time. ``start_hour`` is the time of day.

    ``catalog`` has all instance types, with the trace's spot prices.
    """

    profile: TraceProfile
    start_hour: int
    workloads: tuple[TraceWorkload, ...]
    events: TraceEvents
    catalog: tuple[InstanceType, ...]
    interruptions: tuple[spot_market.SpotInterruption, ...]


def generate_trace(
    name: str, seed: int, duration_s: float, deployments: int = DEFAULT_DEPLOYMENTS
) -> Trace:
    """Draw the trace with this key of ``PROFILES``. The seed also picks the time of day."""
    profile = PROFILES[name]
    prefix = f"trace/{profile.based_on or name}/{seed}"
    start_hour = Random(f"{prefix}/hour").randrange(HOURS_PER_DAY)
    workloads = _draw_workloads(Random(f"{prefix}/workloads"), profile, deployments)
    workloads = tuple(_draw_pod_specs(Random(f"{prefix}/charts"), workloads))
    workloads = tuple(_draw_stop_times(Random(f"{prefix}/stops"), workloads))
    workloads = tuple(_draw_protections(Random(f"{prefix}/protections"), profile, workloads))
    if profile.pools:
        workloads = tuple(_draw_pools(Random(f"{prefix}/pools"), profile.pools, workloads))
    if profile.mean_age_s:
        workloads = tuple(_draw_history(Random(f"{prefix}/history"), profile, workloads))
    events = TraceEvents(partial(_draw_streams, prefix, profile, workloads, start_hour, duration_s))
    spot_types = profile.instance_types if profile.allows_spot else ()
    interruptions = spot_market.draw_interruptions(
        Random(f"{prefix}/interruptions"), spot_types, profile.spot_life_s, duration_s
    )
    catalog = spot_market.draw_catalog(f"{prefix}/spot")
    return Trace(profile, start_hour, workloads, events, catalog, tuple(interruptions))


def _draw_streams(
    prefix: str,
    profile: TraceProfile,
    workloads: Sequence[TraceWorkload],
    start_hour: int,
    duration_s: float,
) -> Iterator[Iterator[TraceEvent]]:
    """Yield independent streams of events, each in the order of time."""
    replicated = [index for index, workload in enumerate(workloads) if workload.replicas > 1]
    autoscaled = _draw_share(Random(f"{prefix}/autoscaled"), replicated, profile.autoscaled_share)
    yield _draw_protected_pods(Random(f"{prefix}/pods"), profile, len(workloads), duration_s)
    if profile.job_interval_s:
        yield _draw_jobs(Random(f"{prefix}/jobs"), profile, len(workloads), duration_s)
        until_s = duration_s - JOB_RETENTION_S
        expiring = _draw_jobs(Random(f"{prefix}/jobs"), profile, len(workloads), until_s)
        yield (JobDeleteEvent(job.at_s + JOB_RETENTION_S, job.name) for job in expiring)
    count = max(round(profile.broken_share * len(workloads)), profile.min_broken)
    broken = Random(f"{prefix}/broken").sample(replicated, min(count, len(replicated)))
    for index, breakage in zip(broken, itertools.cycle(Breakage)):
        yield iter([BreakEvent(0.0, workloads[index].name, breakage)])
    for index, workload in enumerate(workloads):
        rng = Random(f"{prefix}/rollouts/{workload.name}")
        times = _draw_arrivals(rng, profile.rollout_interval_s, duration_s)
        yield map(RolloutEvent, times, itertools.repeat(workload.name), itertools.count(2))
        if index in autoscaled:
            rng = Random(f"{prefix}/load/{workload.name}")
            yield _autoscale(rng, workload, start_hour, duration_s)


def _draw_size(rng: Random, profile: TraceProfile) -> PodSize:
    table = get_pod_sizes(profile.max_pod_size, is_batch=profile.is_batch)
    sizes, weights = zip(*table, strict=True)
    return PodSize(*rng.choices(sizes, weights)[0])


def _draw_share(rng: Random, indexes: Sequence[int], share: float) -> set[int]:
    return set(rng.sample(indexes, round(share * len(indexes))))


def _draw_workloads(rng: Random, profile: TraceProfile, count: int) -> tuple[TraceWorkload, ...]:
    """Draw exact shares and a fixed total of CPU, so that seeds give clusters of similar size."""
    sizes = [_draw_size(rng, profile) for _ in range(count)]
    single = _draw_share(rng, range(count), profile.single_replica_share)
    replicated = [index for index in range(count) if index not in single]
    with_pdb = _draw_share(rng, replicated, PDB_SHARE)
    on_spot = _draw_share(rng, range(count), SPOT_SHARE)
    replicas = [1 if index in single else MIN_AUTOSCALED_REPLICAS for index in range(count)]
    missing_milli = count * profile.mean_cpu_milli - sum(
        size.cpu_milli * pods for size, pods in zip(sizes, replicas, strict=True)
    )
    # Exponential weights give many small Deployments and a few large ones.
    weights = [rng.expovariate(1) for _ in replicated]
    while replicated and missing_milli > 0:
        (index,) = rng.choices(replicated, weights)
        replicas[index] += 1
        missing_milli -= sizes[index].cpu_milli
    return tuple(
        TraceWorkload(f"app-{index}", size, replicas[index], index in with_pdb, index in on_spot)
        for index, size in enumerate(sizes)
    )


def _draw_pod_specs(rng: Random, workloads: Sequence[TraceWorkload]) -> Iterator[TraceWorkload]:
    """Give exact shares of the workloads scheduling preferences and slow starts."""
    anti_affinity, soft_spread, slow = (
        _draw_share(rng, range(len(workloads)), share)
        for share in (ANTI_AFFINITY_SHARE, SOFT_SPREAD_SHARE, SLOW_START_SHARE)
    )
    for index, workload in enumerate(workloads):
        yield workload._replace(
            has_anti_affinity=index in anti_affinity,
            has_soft_spread=index in soft_spread,
            start_s=rng.randint(*SLOW_START_S) if index in slow else 0,
        )


def _draw_stop_times(rng: Random, workloads: Sequence[TraceWorkload]) -> Iterator[TraceWorkload]:
    count = len(workloads)
    times = [rng.randint(*span) for share, span in SLOW_STOPS for _ in range(round(share * count))]
    by_index = dict(zip(rng.sample(range(count), len(times)), times, strict=True))
    for index, workload in enumerate(workloads):
        yield workload._replace(stop_s=by_index.get(index, 0))


def _draw_protections(
    rng: Random, profile: TraceProfile, workloads: Sequence[TraceWorkload]
) -> Iterator[TraceWorkload]:
    """The counts are rounded up, so that a small trace has both kinds of protection."""
    single = [workload.name for workload in workloads if workload.replicas == 1]
    rng.shuffle(single)
    protected = single[: math.ceil(profile.protected_share * len(workloads))]
    blocked = single[len(protected) :][: math.ceil(profile.blocking_pdb_share * len(workloads))]
    pdbs = dict(zip(blocked, itertools.cycle(BLOCKING_PDBS)))
    for workload in workloads:
        name = workload.name
        yield workload._replace(is_protected=name in protected, blocking_pdb=pdbs.get(name))


def _draw_pools(
    rng: Random, pools: Sequence[TracePool], workloads: Sequence[TraceWorkload]
) -> Iterator[TraceWorkload]:
    counts = [math.ceil(pool.share * len(workloads)) for pool in pools]
    drawn = rng.sample(pools, len(workloads), counts=counts)
    for workload, pool in zip(workloads, drawn, strict=True):
        yield workload._replace(pool=pool.name)


def _draw_history(
    rng: Random, profile: TraceProfile, workloads: Sequence[TraceWorkload]
) -> Iterator[TraceWorkload]:
    """Give the workloads ages of at least a day, oldest first, and some of them an earlier size."""
    ages = sorted(DAY_S + rng.expovariate(1 / (profile.mean_age_s - DAY_S)) for _ in workloads)
    resized = _draw_share(rng, range(len(workloads)), profile.resized_share)
    for index, workload in enumerate(workloads):
        size = PodSize(*(round(part * rng.choice(EARLIER_SIZE_FACTORS)) for part in workload.size))
        yield workload._replace(age_s=ages.pop(), earlier_size=size if index in resized else None)


def _draw_arrivals(rng: Random, mean_interval_s: float, duration_s: float) -> Iterator[float]:
    at_s = 0.0
    while (at_s := at_s + rng.expovariate(1 / mean_interval_s)) < duration_s:
        yield at_s


def _draw_protected_pods(
    rng: Random, profile: TraceProfile, deployments: int, duration_s: float
) -> Iterator[TraceEvent]:
    arrivals = _draw_arrivals(rng, profile.protected_pod_interval_s / deployments, duration_s)
    ends: list[PodEndEvent] = []
    for number, at_s in enumerate(arrivals):
        while ends and ends[0].at_s < at_s:
            yield heapq.heappop(ends)
        name = f"ci-{number}"
        yield PodStartEvent(at_s, name, _draw_size(rng, profile), rng.random() < SPOT_SHARE)
        if (end_s := at_s + rng.uniform(*PROTECTED_POD_LIFETIME_S)) < duration_s:
            heapq.heappush(ends, PodEndEvent(end_s, name))
    yield from sorted(ends)


def _draw_jobs(
    rng: Random, profile: TraceProfile, deployments: int, duration_s: float
) -> Iterator[JobStartEvent]:
    arrivals = _draw_arrivals(rng, profile.job_interval_s / deployments, duration_s)
    for number, at_s in enumerate(arrivals):
        completions, run_s = rng.randint(*JOB_COMPLETIONS), rng.randint(*JOB_RUN_S)
        yield JobStartEvent(at_s, f"job-{number}", _draw_size(rng, profile), completions, run_s)


def _get_daily_demand(hour: float) -> float:
    return 1 + DAILY_AMPLITUDE * math.cos(math.tau * (hour - PEAK_HOUR) / HOURS_PER_DAY)


def _autoscale(
    rng: Random, workload: TraceWorkload, start_hour: int, duration_s: float
) -> Iterator[ScaleEvent]:
    """Follow a noisy load as a HorizontalPodAutoscaler does: up at once, and down after a delay."""
    replicas = workload.replicas
    # The autoscaler rounds up and keeps its highest recent result, so it runs above the load.
    mean_load = (replicas - 0.5) / (1 + NOISE_SIGMA / 2) / _get_daily_demand(start_hour)
    recent = deque([replicas], maxlen=round(HPA_STABILIZATION_S / HPA_INTERVAL_S))
    correlation = math.exp(-HPA_INTERVAL_S / NOISE_MEMORY_S)
    noise, at_s = 0.0, rng.uniform(0, HPA_INTERVAL_S)
    while at_s < duration_s:
        noise = correlation * noise + rng.gauss(0, NOISE_SIGMA * math.sqrt(1 - correlation**2))
        load = mean_load * _get_daily_demand(start_hour + at_s / HOUR) * math.exp(noise)
        is_tolerated = abs(load / replicas - 1) <= HPA_TOLERANCE
        recent.append(replicas if is_tolerated else max(math.ceil(load), MIN_AUTOSCALED_REPLICAS))
        if max(recent) != replicas:
            replicas = max(recent)
            yield ScaleEvent(at_s, workload.name, replicas)
        at_s += HPA_INTERVAL_S
