"""Seeded traces have the documented mix of workloads and events."""

from collections import Counter

import pytest

from unmoor.model import names
from unmoor.model.moment import HOUR
from unmoor.sim.cli.sim_replay import TRACES
from unmoor.sim.traces.generator import (
    PEAK_HOUR,
    PROFILES,
    Breakage,
    BreakEvent,
    JobDeleteEvent,
    JobStartEvent,
    PodEndEvent,
    PodStartEvent,
    RolloutEvent,
    ScaleEvent,
    generate_trace,
)
from unmoor.sim.traces.spot_market import RECLAIMED_SHARE


def test_the_command_offers_every_trace():
    assert set(TRACES) == set(PROFILES)


@pytest.mark.parametrize("name", [name for name in PROFILES if not PROFILES[name].pools])
def test_workloads_have_the_documented_shares(name):
    workloads = generate_trace(name, 1, 0).workloads
    replicated = [workload for workload in workloads if workload.replicas > 1]

    assert (len(workloads), len(replicated)) == (120, 84)
    assert sum(w.has_pdb for w in workloads) == sum(w.has_pdb for w in replicated) == 42
    assert sum(workload.allows_spot for workload in workloads) == 60
    assert sum(workload.has_anti_affinity for workload in workloads) == 36
    assert sum(workload.has_soft_spread for workload in workloads) == 24
    assert sum(30 <= workload.start_s <= 180 for workload in workloads) == 24
    assert sum(20 <= workload.stop_s <= 28 for workload in workloads) == 30
    assert sum(120 <= workload.stop_s <= 300 for workload in workloads) == 4


@pytest.mark.parametrize(("name", "has_spot"), [("wide", True), ("wide-on-demand", False)])
def test_a_wide_trace_has_the_demand_of_services_in_another_pool(name, has_spot):
    services, wide = (generate_trace(key, 1, HOUR, deployments=10) for key in ("services", name))
    types = set(wide.profile.instance_types)

    assert (wide.workloads, list(wide.events)) == (services.workloads, list(services.events))
    assert types > {"c6a.large", "m7i.xlarge", "r7a.48xlarge"}
    assert not types & {"m5.large", "c7g.large", "t3.large", "g6.xlarge"}
    assert bool(wide.interruptions) == has_spot


def test_spot_discounts_differ_by_type_zone_and_seed():
    def list_shares(seed):
        trace = generate_trace("services", seed, 0, deployments=1)
        for kind in (k for k in trace.catalog if k.name in trace.profile.instance_types):
            [full] = {o.price_usd_per_h for o in kind.offerings if o.capacity_type != names.SPOT}
            yield from (
                o.price_usd_per_h / full for o in kind.offerings if o.capacity_type == names.SPOT
            )

    shares = [*list_shares(1), *list_shares(2)]

    assert len(set(shares)) == 2 * 12 * 3
    assert 0.24 <= min(shares) < 0.35
    assert 0.6 < max(shares) <= 0.72


@pytest.mark.parametrize(("name", "life_days"), [("services", 1), ("openb", 1), ("quiet", 30)])
def test_spot_nodes_have_the_documented_mean_life(name, life_days):
    events = generate_trace(name, 1, 20 * life_days * 24 * HOUR, deployments=1).interruptions
    offerings = {(event.instance_type, event.zone) for event in events}

    assert len(offerings) == 12 * 3
    assert len(events) * RECLAIMED_SHARE / len(offerings) == pytest.approx(20, rel=0.1)


def test_broken_is_services_with_one_workload_in_twenty_broken():
    services, broken = (generate_trace(name, 1, 0.2 * HOUR) for name in ("services", "broken"))
    breaks = [event for event in broken.events if isinstance(event, BreakEvent)]

    assert broken.workloads == services.workloads
    assert [event for event in broken.events if event not in breaks] == list(services.events)
    assert Counter(event.breakage for event in breaks) == dict.fromkeys(Breakage, 2)


def test_a_longer_trace_begins_with_the_shorter_one_and_seeds_differ():
    short, long = (generate_trace("services", 1, hours * HOUR) for hours in (0.5, 1))

    assert short.workloads == long.workloads
    assert short.interruptions == long.interruptions[: len(short.interruptions)]
    assert list(short.events) == list(long.events)[: len(short.events)]
    assert {*map(type, short.events)} == {ScaleEvent, RolloutEvent, PodStartEvent, PodEndEvent}
    assert generate_trace("services", 2, 0).workloads != short.workloads


def test_demand_follows_the_day():
    trace = generate_trace("services", 1, 24 * HOUR, deployments=30)
    replicas = Counter({workload.name: workload.replicas for workload in trace.workloads})
    pods_by_hour = {}
    for event in trace.events:
        if isinstance(event, ScaleEvent):
            replicas[event.name] = event.replicas
            pods_by_hour[(trace.start_hour + int(event.at_s // HOUR)) % 24] = replicas.total()

    assert pods_by_hour[PEAK_HOUR] > 1.3 * pods_by_hour[PEAK_HOUR - 12]


@pytest.mark.parametrize(
    ("seed", "pods", "events"), [(101, 536, 147), (102, 560, 178), (103, 635, 153)]
)
def test_services_still_draws_the_demand_that_real_karpenter_was_measured_on(seed, pods, events):
    trace = generate_trace("services", seed, HOUR / 2)

    assert (sum(w.replicas for w in trace.workloads), len(trace.events)) == (pods, events)
    times = [event.at_s for event in trace.events]
    assert times == sorted(times)


def test_few_workloads_of_quiet_change():
    trace = generate_trace("quiet", 1, 24 * HOUR)

    assert len({e.name for e in trace.events if isinstance(e, ScaleEvent)}) == 8
    assert sum(isinstance(event, RolloutEvent) for event in trace.events) < 10
    grew = [w.size > w.earlier_size for w in trace.workloads if w.earlier_size]
    assert len(grew) == 24
    assert 0 < sum(grew) < 12


def test_mixed_has_the_documented_shares():
    trace = generate_trace("mixed", 1, 3 * HOUR, PROFILES["mixed"].default_deployments)
    single = [workload for workload in trace.workloads if workload.replicas == 1]
    events = Counter(map(type, trace.events))

    assert Counter(w.pool for w in trace.workloads) == {"default": 144, "data": 60, "batch": 36}
    assert len(single) == 120
    assert sum(workload.is_protected for workload in single) == 3
    assert sum(bool(workload.blocking_pdb) for workload in single) == 5
    assert events[BreakEvent] == 1
    assert 0 < events[JobDeleteEvent] < events[JobStartEvent]


@pytest.mark.parametrize("size", [1, 20])
def test_mixed_unblocked_lacks_only_the_blocking_pdbs(size):
    mixed, other = (generate_trace(name, 1, HOUR, size) for name in ("mixed", "mixed-unblocked"))

    assert other.workloads == tuple(w._replace(blocking_pdb=None) for w in mixed.workloads)
    assert list(other.events) == list(mixed.events)
