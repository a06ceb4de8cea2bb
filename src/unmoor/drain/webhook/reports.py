"""The event, the log line and the metric of an answer."""

from unmoor.drain.evictions import floor_losses
from unmoor.drain.webhook.answer import Answer, Result
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import object_ref
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import MetricSample, publish
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method, Reason, Verdict

_EVENTS = {
    Result.ADMITTED: floor_losses.EVENT,
    Result.HELD: "EvictionHeld",
    Result.GAVE_WAY: floor_losses.EVENT,
    Result.OBSERVED: "EvictionWouldBeHeld",
}


def count(result: str) -> MetricSample:
    return MetricSample("webhook_evictions_total", {"result": result})


def count_without_leader(node: Node) -> Step[None]:
    on_node = MetricSample("webhook_refusals_without_leader_total", {"node_name": node.name})
    return Step(metrics=(count("held-without-leader"), on_node))


def report(view: View, pod: Pod, answer: Answer) -> Step[None]:
    metrics: tuple[MetricSample, ...] = (count(answer.result),)
    if answer.result is Result.GAVE_WAY:
        metrics += floor_losses.count(view, pod)
    if not answer.message:
        return Step(metrics=metrics)
    is_held = answer.result is Result.HELD
    verdict = Verdict(
        subject=object_ref(pod),
        method=Method.EVICTION,
        reason=Reason.EVICTION_HELD if is_held else Reason.EVICTION_NOT_HELD,
        message=answer.message,
        event=_EVENTS[answer.result],
        is_warning=answer.result in {Result.ADMITTED, Result.GAVE_WAY},
        is_blocking=is_held,
        row=answer.row,
    )
    return Step(effects=publish(verdict), verdicts=(verdict,), metrics=metrics)
