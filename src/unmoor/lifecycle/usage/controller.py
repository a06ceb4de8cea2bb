"""Measures each pool, and adds the samples to the daily record every ``timing.recordInterval``.

A step runs every minute and whenever a node comes or goes, so spend is exact, while requests and
offerings are sampled. Samples stay in memory until a read of the record shows that it covers them.
Losing the memory therefore leaves a gap of a few minutes, and nothing is counted twice.
"""

from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import Any

import msgspec
from msgspec.structs import replace

from unmoor.lifecycle.usage import evictions, meter
from unmoor.model import usage_record
from unmoor.model.cluster import ConfigMap
from unmoor.model.core.meta import Ref
from unmoor.model.kinds import CONFIG_MAPS, NODE_POOLS, object_ref
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state import modes, pause
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.model.usage_record import Sample, Usage, sum_usage
from unmoor.policy.modes.permission import is_handed_over
from unmoor.policy.provisioning import offerings
from unmoor.steps.effects import Create, MetricSample, Observe, Patch
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import Method, Reason, Verdict

NAME = "record"
SAMPLE_S = MINUTE
MAX_STEP_S = evictions.TTL_S
"""A longer time between two steps is a gap, since its evictions may have been forgotten."""
MAX_STEP_BETWEEN_TERMS_S = 2 * SAMPLE_S
"""The limit if the Lease was lost meanwhile, since another leader may have recorded that time."""
MAX_UNSAVED_SAMPLES = 24 * 60
"""While the record cannot be written, this many samples are kept: those of one day."""
METRICS = {
    "spend_usd": "nodepool_spend_usd_total",
    "node_hours": "nodepool_node_hours_total",
    "cpu_hours": "nodepool_requested_cpu_hours_total",
    "memory_gib_hours": "nodepool_requested_memory_gib_hours_total",
    "pod_hours": "nodepool_pod_hours_total",
    "evictions": "nodepool_evictions_total",
    "downtime_s": "nodepool_downtime_seconds_total",
}
"""The counter of each field of Usage that has one."""


class Memory(msgspec.Struct, frozen=True, kw_only=True):
    """``current`` is the sample that ends at ``sample_at``. Times that are floats are monotonic."""

    at: Moment
    loads: meter.Meter
    types: object
    """The instance types with which the nodes were priced."""
    counted: frozenset[str]
    """The UIDs of the view's evictions that have been counted."""
    outages: Mapping[str, evictions.Outage] = {}
    current: Sample
    sample_at: float
    unsaved: tuple[Sample, ...] = ()
    write_at: float
    read_at: float | None = None
    """When the record was requested, if a write is waiting for it."""
    written_until: datetime | None = None
    is_from_earlier_term: bool = False


def keep_unsaved_samples(memory: Memory) -> Memory:
    """Keep the counts when the Lease is regained. The next step decides if there is a gap."""
    return replace(memory, is_from_earlier_term=True)


def get_ref(view: View) -> Ref:
    return CONFIG_MAPS.ref(usage_record.CONFIG_MAP_NAME, view.identity.namespace)


def reconcile(view: View, key: object, memory: Memory | None, moment: Moment) -> Step[Memory]:
    del key
    queries = tuple(_request_types(view, moment))
    is_starting = memory is None or memory.is_from_earlier_term
    if is_starting and queries and offerings.get_observed_types(view) is None:
        return Step(queries, memory=memory)  # Otherwise the first sample would have no prices.
    max_step_s = MAX_STEP_BETWEEN_TERMS_S if is_starting else MAX_STEP_S
    if memory is None or moment.mono - memory.at.mono > max_step_s:
        memory = _start(view, memory, moment)
    else:
        memory = _measure(view, memory, moment)
    interval_s = view.settings.timing.record_interval_s
    if memory.write_at > moment.after(interval_s):  # The setting has been lowered.
        memory = replace(memory, write_at=moment.after(interval_s), sample_at=moment.mono)
    step = Step[Memory]()
    if memory.read_at is not None:
        memory, step = _write(view, memory, moment)
    if moment.mono >= memory.sample_at:
        memory, ended = _end_sample(view, memory, moment)
        step = join(step, ended)
    return join(step, Step(effects=queries, memory=memory, wake_at=memory.sample_at))


def _request_types(view: View, moment: Moment) -> Iterator[Observe]:
    """No other controller needs prices while every pool is left to Karpenter."""
    listed = offerings.get_observed_types(view)
    is_due = listed is None or moment.mono >= offerings.get_refresh_time(view, listed)
    if is_due and view.identity.scheme:
        yield Observe(kind=QueryKind.INSTANCE_TYPES, subject=view.identity.scheme)


def _get_types(view: View) -> object:
    listed = offerings.get_observed_types(view)
    return None if listed is None else listed.result


def _get_sample_end(view: View, moment: Moment) -> float:
    """Samples end on the wall clock's minutes, so that those of two processes coincide."""
    period_s = max(min(SAMPLE_S, view.settings.timing.record_interval_s), 1.0)
    return moment.after(moment.until_tick_s(period_s, min_s=period_s / 10))


def _start(view: View, earlier: Memory | None, moment: Moment) -> Memory:
    return Memory(
        at=moment,
        loads=meter.update(meter.Meter(), view, reprices=False),
        types=_get_types(view),
        counted=frozenset(uid for uid, _ in view.observations(QueryKind.EVICTED_PODS)),
        current=Sample(moment.wall, moment.wall, {}, {}),
        sample_at=_get_sample_end(view, moment),
        unsaved=_list_samples(earlier) if earlier else (),
        write_at=moment.after(view.settings.timing.record_interval_s),
    )


def _measure(view: View, memory: Memory, moment: Moment) -> Memory:
    """Add the time since the last step to the current sample, at the loads of that step."""
    known = dict(view.observations(QueryKind.EVICTED_PODS))
    new = [
        (o.at.wall, o.result) for uid, o in known.items() if o.result and uid not in memory.counted
    ]
    outages, downtime_s = evictions.measure_downtime(view, memory.outages, new, moment.wall)
    adopted, loads = _find_adopted(view), memory.loads.pools
    parts = {
        name: [loads.get(name, meter.NO_LOAD).over(moment.mono - memory.at.mono)]
        for name in sorted({*adopted, *loads})
    }
    for name, usage in (
        *memory.current.pools.items(),
        *((eviction.pool, Usage(evictions=1)) for _, eviction in new),
        *((name, Usage(downtime_s=seconds)) for name, seconds in downtime_s.items()),
    ):
        parts.setdefault(name, []).append(usage)
    pools = {name: sum_usage(usages) for name, usages in parts.items()}
    types = _get_types(view)
    # NodeOverlays change prices too, so every write is followed by a full update.
    reprices = types is not memory.types or memory.read_at is not None
    return replace(
        memory,
        at=moment,
        loads=meter.update(memory.loads, view, reprices=reprices),
        types=types,
        counted=frozenset(known),
        outages=outages,
        is_from_earlier_term=False,
        current=Sample(moment.plus(-_get_age_s(memory, moment)), moment.wall, pools, adopted),
    )


def _get_age_s(memory: Memory, moment: Moment) -> float:
    """Return the length of the current sample on the monotonic clock, since the other may jump."""
    sample = memory.current
    return (sample.end - sample.start).total_seconds() + moment.mono - memory.at.mono


def _find_adopted(view: View) -> dict[str, bool]:
    """In standalone mode, a pool counts as adopted while unmoor acts on it."""
    acts_alone = modes.get_mode(view.identity).launches_instances and not view.identity.is_observing
    return {
        pool.name: not pause.has_observe_annotation(pool) if acts_alone else is_handed_over(pool)
        for pool in view.all(NODE_POOLS).values()
    }


def _list_samples(memory: Memory) -> tuple[Sample, ...]:
    """Return the unsaved samples, followed by the current one as far as it has been measured."""
    seconds = (memory.current.end - memory.current.start).total_seconds()
    sample = replace(memory.current, offerings=meter.measure_offerings(memory.loads, seconds))
    return (*memory.unsaved, sample)[-MAX_UNSAVED_SAMPLES:]


def _end_sample(view: View, memory: Memory, moment: Moment) -> tuple[Memory, Step[Memory]]:
    """Start the next sample, and request the record if a write is due."""
    sample = memory.current
    memory = replace(
        memory,
        current=Sample(moment.wall, moment.wall, {}, {}),
        sample_at=_get_sample_end(view, moment),
        unsaved=_list_samples(memory),
    )
    metrics = tuple(
        MetricSample(metric, {"provisioner": name}, getattr(usage, field))
        for name, usage in sample.pools.items()
        for field, metric in METRICS.items()
    )
    # A write is due at the end of the nearest sample, which a timer may miss by a moment.
    if memory.write_at - moment.mono > (memory.sample_at - moment.mono) / 2:
        return memory, Step(metrics=metrics)
    ref, write_at = get_ref(view), moment.after(view.settings.timing.record_interval_s)
    query = Observe(kind=QueryKind.RECORD, subject=ref.name, ref=ref)
    return replace(memory, read_at=moment.mono, write_at=write_at), Step((query,), metrics=metrics)


def _write(view: View, memory: Memory, moment: Moment) -> tuple[Memory, Step[Memory]]:
    """Add the unsaved samples to the record that has just been read."""
    ref, read_at, memory = get_ref(view), memory.read_at or 0.0, replace(memory, read_at=None)
    seen: Observation[ConfigMap] | None = view.observation(QueryKind.RECORD, ref.name)
    if seen is None or seen.at.mono < read_at:
        return memory, Step()
    if seen.problem is not None and not seen.is_not_found:
        cause = f"{ref} cannot be read ({seen.problem.message}); check the controller's Role"
        return memory, _report_problem(ref, cause, memory, moment)
    try:
        record = usage_record.read(seen.result)
    except usage_record.RecordError as error:
        subject = object_ref(seen.result) if seen.result else ref
        return memory, _report_problem(subject, str(error), memory, moment)
    memory = replace(
        memory, unsaved=usage_record.list_uncounted(record, memory.unsaved, moment.wall)
    )
    # An observer beside an acting controller writes only while that one does not.
    is_kept_by_another = record.until != memory.written_until and moment.is_recent(
        record.until, 2 * view.settings.timing.record_interval_s
    )
    is_left = view.identity.is_observing and is_kept_by_another
    if is_left or not any(sample.pools for sample in memory.unsaved):
        return memory, Step(metrics=(MetricSample("record_lag_seconds", value=0.0),))
    record = usage_record.add_samples(record, memory.unsaved)
    effect = _build_write(ref, seen.result, usage_record.encode(record))
    step = Step[Memory](effects=(effect,), metrics=(_measure_lag(memory, moment),))
    return replace(memory, written_until=record.until), step


def _build_write(ref: Ref, config: ConfigMap | None, text: str) -> Create | Patch:
    body: dict[str, Any] = {"data": {usage_record.DATA_KEY: text}}
    if config is None:
        metadata = {"name": ref.name, "namespace": ref.namespace}
        body |= {"apiVersion": CONFIG_MAPS.api_version, "kind": ref.kind, "metadata": metadata}
        return Create(ref=ref, body=body, cause="the record begins")
    version = config.metadata.resource_version
    return Patch(ref=object_ref(config), body=body, resource_version=version)


def _measure_lag(memory: Memory, moment: Moment) -> MetricSample:
    oldest = memory.unsaved[0].start if memory.unsaved else None
    return MetricSample("record_lag_seconds", value=moment.since_s(oldest))


def _report_problem(subject: Ref, cause: str, memory: Memory, moment: Moment) -> Step[Memory]:
    verdict = Verdict(
        subject=subject,
        method=Method.LIFECYCLE,
        reason=Reason.RECORD_UNREADABLE,
        message=f"The daily record is not written, because {cause}",
        event="RecordUnreadable",
        is_warning=True,
    )
    return join(report_step(verdict), Step(metrics=(_measure_lag(memory, moment),)))
