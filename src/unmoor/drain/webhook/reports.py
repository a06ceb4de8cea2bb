"""The event, the log line and the metric of an answer."""

from unmoor.drain.webhook.answer import Answer, Result
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import object_ref
from unmoor.steps.effects import MetricSample, publish
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method, Reason, Verdict

_EVENTS = {
    Result.HELD: "EvictionHeld",
    Result.GAVE_WAY: "EvictionNotHeld",
    Result.OBSERVED: "EvictionWouldBeHeld",
}


def count(result: str) -> MetricSample:
    return MetricSample("webhook_evictions_total", {"result": result})


def report(pod: Pod, answer: Answer) -> Step[None]:
    metrics: tuple[MetricSample, ...] = (count(answer.result),)
    if answer.result is Result.GAVE_WAY:
        metrics += (MetricSample("evictions_below_floor_total"),)
    if answer.result is Result.ADMITTED:
        return Step(metrics=metrics)
    is_held = answer.result is Result.HELD
    verdict = Verdict(
        subject=object_ref(pod),
        method=Method.EVICTION,
        reason=Reason.EVICTION_HELD if is_held else Reason.EVICTION_NOT_HELD,
        message=answer.message,
        event=_EVENTS[answer.result],
        is_warning=answer.result is Result.GAVE_WAY,
        is_blocking=is_held,
        row=answer.row,
    )
    return Step(effects=publish(verdict), verdicts=(verdict,), metrics=metrics)
