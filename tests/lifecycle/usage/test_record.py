"""The daily record counts what happened once, and leaves gaps where no controller ran."""

from collections import Counter
from datetime import date, timedelta

import msgspec
import pytest

from tests.support import builders
from tests.support.engine.states import instance_type
from tests.support.lifecycle.rollout_pool import add_nodes, use_recreate
from tests.support.lifecycle.usage import RecordedCluster, Recorder
from tests.support.policy.priced_cluster import LARGE
from tests.support.sim.simulated_cluster import BESIDE, POOL, with_cluster
from unmoor.lifecycle.usage import controller, meter
from unmoor.model import handover, kinds, names, usage_record
from unmoor.model.cluster import ConfigMap
from unmoor.model.offering_usage import OfferingUsage
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.usage_record import Day, PoolRecord, Record, Stage, Usage
from unmoor.reports.render.usage_wording import describe_pool
from unmoor.runtime.cache.store import Store
from unmoor.sim.replay.workload_meter import WorkloadMeter

HOUR = 3600


@pytest.fixture
def cluster():
    cluster = RecordedCluster("web")
    cluster.add_node("a")
    cluster.run()
    return cluster


def test_spend_follows_each_node_to_the_second_and_daemons_are_not_demand(cluster):
    cluster.start_pod("web-1", "a", cpu="2")
    cluster.view._put(builders.daemon_pod(on="a"))
    cluster.run(10, step_s=10)
    cluster.add_node("b", of=LARGE)
    cluster.run(36, step_s=36)
    cluster.remove_node("b")
    cluster.run(14, step_s=14)
    cluster.run(HOUR - 60)

    total = cluster.get_total()
    assert (total.hours, total.cpu_hours, total.pod_hours) == pytest.approx((1, 2, 1))
    assert (total.spend_usd, total.node_hours) == pytest.approx((0.2 + 1.6 / 100, 1.01))
    assert cluster.recorders[0].writes == 12
    spent = [s.value for s in cluster.metrics if s.name == "nodepool_spend_usd_total"]
    assert sum(spent) == pytest.approx(total.spend_usd)


def test_the_incremental_loads_equal_those_of_a_full_count(cluster):
    cluster.add_node("b", "batch", LARGE)
    pods = [cluster.start_pod(f"web-{n}", node) for n, node in enumerate("aabbc")]
    cluster.run(60)

    cluster.remove_pod(pods[0])
    cluster.start_pod("web-1", "a", cpu="3")
    cluster.remove_node("b")
    cluster.add_node("c")
    cluster.run(60)

    loads = cluster.recorders[0].memory.loads.pools
    assert loads == meter.update(meter.Meter(), cluster.view, reprices=False).pools
    assert {name: (load.nodes, load.milli_cpu) for name, load in loads.items()} == {
        "web": (2, 4000)
    }


def test_time_without_a_controller_is_a_gap(cluster):
    cluster.run(HOUR + 120)
    cluster.recorders = []
    cluster.run(48 * HOUR, step_s=HOUR)
    cluster.recorders = [Recorder()]
    cluster.run(HOUR)

    [pool] = cluster.build_report().pools
    assert [(day.hours, day.spend_usd) for day in pool.days] == [
        (1, 0.2),
        (0, None),
        (1, pytest.approx(0.2)),
    ]
    assert pool.before.spend_per_day == pytest.approx(4.8)


def test_a_process_that_was_suspended_does_not_fill_in_that_time(cluster):
    cluster.run(HOUR)
    cluster.run(5 * HOUR, step_s=5 * HOUR)
    cluster.run(HOUR)

    assert cluster.get_total().hours == pytest.approx(2)


@pytest.mark.parametrize(("lost_s", "evictions", "has_gap"), [(3, 2, False), (300, 1, True)])
def test_a_lost_lease_keeps_the_counts_or_shows_a_gap(cluster, lost_s, evictions, has_gap):
    [recorder] = cluster.recorders
    cluster.set_pool("web", is_adopted=True)
    cluster.remove_pod(cluster.start_pod("web-1", "a"), is_evicted=True)
    cluster.run(20, step_s=20)
    cluster.remove_pod(cluster.start_pod("web-2", "a"), is_evicted=True)

    cluster.now_s += lost_s
    recorder.memory = controller.keep_unsaved_samples(recorder.memory)
    cluster.run(HOUR)

    text = " ".join(describe_pool(*cluster.build_report().pools))
    assert cluster.get_total().evictions == evictions
    assert ("lacks" in text, "The record lacks 5 minutes" in text) == (has_gap, has_gap)


def test_evictions_outlast_the_observations_of_an_earlier_term():
    store, seen = Store(), Observation(builders.moment(0), "eviction")
    store.record(QueryKind.EVICTED_PODS, "uid", seen)

    store.forget_observations()

    assert store.observation(QueryKind.EVICTED_PODS, "uid") == seen


def test_an_observer_writes_only_while_the_acting_controller_does_not(cluster):
    actor, observer = cluster.recorders[0], Recorder(is_observing=True)
    cluster.run(120)
    cluster.recorders = [observer, actor]
    cluster.run(HOUR - 120)
    assert (actor.writes, observer.writes) == (12, 0)

    cluster.recorders = [observer]
    cluster.run(HOUR + 120)

    assert cluster.get_total().hours == pytest.approx(2 + 120 / HOUR)


def test_samples_are_kept_while_writes_fail(cluster):
    cluster.accepts_writes = False
    cluster.run(2 * HOUR)
    assert [s.value for s in cluster.metrics if s.name == "record_lag_seconds"][-1] == 2 * HOUR

    cluster.accepts_writes = True
    cluster.run(HOUR)

    assert cluster.get_total().hours == pytest.approx(3)


DAY = '{"version":1,"until":null,"pools":{"web":{"days":[["2024-05-01","before",[%s]]]}}}'


@pytest.mark.parametrize(
    "text",
    ["", "{", "[]", "[" * 100_000, DAY % "-1", DAY % "1e999", DAY.replace("1", "2", 1) % "1"],
    ids=lambda text: text[-24:],
)
def test_a_damaged_record_is_reported_and_kept_until_it_is_removed(cluster, text):
    cluster.text = text
    cluster.run(HOUR)

    assert cluster.text == text
    assert "karpenter/unmoor-record is damaged" in cluster.events[0].message

    cluster.text = None
    cluster.run(HOUR)
    assert cluster.get_total().hours == pytest.approx(2)


def test_a_record_from_a_clock_far_ahead_does_not_stop_the_recording(cluster):
    cluster.text = (DAY % "1").replace("null", '"2124-05-01T00:00:00Z"')

    cluster.run(HOUR)

    assert cluster.get_total().hours == pytest.approx(2)


def test_a_node_without_a_price_makes_the_spend_unknown(cluster):
    cluster.add_node("b", of=instance_type("unlisted"))
    cluster.run(HOUR)

    [pool] = cluster.build_report().pools
    assert (pool.before.spend_per_day, pool.before.nodes, pool.unpriced_days) == (None, 2, 1)


def test_only_the_eviction_of_a_last_ready_pod_starts_downtime(cluster):
    cluster.scale("web", 2)
    first, second = (cluster.start_pod(f"web-{n}", "a") for n in (1, 2))
    cluster.remove_pod(cluster.start_pod("scaled-1", "a"))
    cluster.remove_pod(first, is_evicted=True)
    cluster.now_s += 10
    cluster.remove_pod(second, is_evicted=True)
    cluster.now_s += 15
    third = cluster.start_pod("web-3", "a")
    cluster.now_s += 5
    cluster.remove_pod(third, is_evicted=True)
    cluster.now_s += 30
    cluster.run(120)
    cluster.start_pod("web-4", "a")
    cluster.run(HOUR)

    total = cluster.get_total()
    assert (total.evictions, total.downtime_s) == (3, 15 + 150)


def test_a_workload_that_is_scaled_to_zero_is_no_longer_down(cluster):
    cluster.scale("web", 1)
    cluster.remove_pod(cluster.start_pod("web-1", "a"), is_evicted=True)
    cluster.run(60)
    cluster.scale("web", 0)
    cluster.run(HOUR)

    assert cluster.get_total().downtime_s == 60


@pytest.mark.parametrize(("pools", "least_days"), [(2, 90), (200, 40)])
def test_the_record_keeps_the_newest_days_that_fit(pools, least_days):
    usage, last = Usage(24, *[1234.567] * 8), date(2024, 5, 1)
    days = tuple(Day(last - timedelta(back), Stage.AFTER, usage) for back in range(99, -1, -1))
    record = Record(1, None, {f"p{n}": PoolRecord(days) for n in range(pools)})
    record.pools["deleted"] = PoolRecord(days[:5])
    cluster = RecordedCluster()

    cluster.text = usage_record.encode(record)

    kept = usage_record.read(cluster.config_map).pools
    assert len(cluster.text) <= usage_record.MAX_BYTES
    assert least_days <= len(kept["p0"].days) <= 90
    assert kept["p0"].days[-1].date == last
    assert "deleted" not in kept


def test_node_hours_are_recorded_by_offering(cluster):
    cluster.run(HOUR)
    cluster.add_node("b", of=LARGE)
    cluster.add_node("c", of=instance_type("unlisted"))
    cluster.run(HOUR)

    [day] = usage_record.read(cluster.config_map).pools["web"].days
    used = {name.split("/")[0]: usage for name, usage in day.offerings["on-demand"].items()}
    assert used == {"medium": pytest.approx((2, 0.4)), "large": pytest.approx((1, 1.6))}


def test_only_accelerators_count_among_the_extended_resources(cluster):
    requests = {"nvidia.com/gpu": "2", "vpc.amazonaws.com/pod-eni": "1"}
    spec = {"nodeName": "a", "containers": [{"name": "a", "resources": {"requests": requests}}]}
    cluster.view._put(msgspec.convert({"metadata": {"name": "a"}, "spec": spec}, kinds.PODS.type))
    cluster.run(HOUR)

    assert cluster.get_total().accelerator_hours == pytest.approx(2)


@pytest.mark.parametrize(("pools", "max_bytes"), [(1, 130_000), (20, 2**20)])
def test_pools_with_500_instance_types_keep_all_their_days(pools, max_bytes):
    used = {
        f"m{n}a.12xlarge/us-east-1{zone}": OfferingUsage(100 / 7, 100 / 3)
        for n in range(500)
        for zone in "abc"
    }
    offerings = {"spot": used, "on-demand": used}
    usage, record = Usage(24, *[1234.567] * 9), usage_record.EMPTY
    for at in (builders.at(0), builders.at(24 * HOUR)):
        sample = usage_record.Sample(at, at, {"p": usage}, {}, {"p": offerings})
        record = usage_record.add_samples(record, [sample, sample])
    past, today = record.pools["p"].days
    days = (*(past._replace(date=today.date - timedelta(n)) for n in range(89, 0, -1)), today)

    text = usage_record.encode(Record(1, None, {f"p{n}": PoolRecord(days) for n in range(pools)}))

    kept = msgspec.json.decode(text, type=Record).pools["p0"].days
    assert (len(text) < max_bytes, len(kept)) == (True, 90)
    for day in (kept[0], kept[-1]):
        assert sum(usd for _, usd in day.offerings["spot"].values()) == pytest.approx(1e5, 1e-3)


@with_cluster(BESIDE)
async def test_the_controller_agrees_with_an_independent_count(cluster):
    cluster.add_pool(is_adopted=False)
    cluster.add_node("old")
    cluster.deploy()
    use_recreate(cluster)
    await cluster.run_for(20)
    store = cluster.env.ctx.store
    watcher, seconds = WorkloadMeter(store, cluster.env.clock), Counter()
    await cluster.start(timing__recordInterval="1m")
    ref = kinds.CONFIG_MAPS.ref(usage_record.CONFIG_MAP_NAME, "karpenter")

    for second in range(280):
        if second == 70:
            cluster.server.patch(POOL, handover.adopt_patch(cluster.server.get(POOL)))
        seconds.update(n.metadata.labels[names.INSTANCE_TYPE] for n in store.sorted(kinds.NODES))
        await cluster.run_for(1)
    await cluster.run_for(5)

    days = usage_record.read(msgspec.convert(cluster.server.get(ref), ConfigMap)).pools["default"]
    total = usage_record.sum_usage(day.usage for day in days.days)
    assert [day.stage for day in days.days] == [Stage.BEFORE, Stage.CLEANUP]
    assert total.spend_usd == pytest.approx(
        (0.8 * seconds["large"] + 0.2 * seconds["small"]) / HOUR, 0.02
    )
    assert total.evictions == len(watcher.moves.evicted) == 1
    assert total.downtime_s == pytest.approx(watcher.outages.get_downtime().single_replica_s, abs=1)
    assert watcher.outages.get_downtime().single_replica_s > 0


@with_cluster(BESIDE)
async def test_a_leader_that_regains_its_lease_keeps_the_unsaved_minutes(cluster):
    await add_nodes(cluster, "a")
    await cluster.start()
    await cluster.run_for(270)

    cluster.process.controller.loop.start_leading()
    await cluster.run_for(360)

    [config] = cluster.get_all(kinds.CONFIG_MAPS)
    [day] = usage_record.read(msgspec.convert(config, ConfigMap)).pools[POOL.name].days
    assert 8 <= day.usage.hours * 60 <= 10.5
    assert day.usage.unpriced_node_hours == 0
