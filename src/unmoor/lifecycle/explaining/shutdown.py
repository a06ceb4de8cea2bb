"""What happens to this node's pods when it shuts down? If it is down: where does it stand?

Must not: guess a configuration. The kubelet's own is not in the API objects.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.lifecycle.explaining import outage
from unmoor.lifecycle.explaining.document import Explanation, Gate, Result
from unmoor.lifecycle.shutdown import preview
from unmoor.lifecycle.shutdown.preview import Overrides, Preview
from unmoor.model import names
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.snapshot import View
from unmoor.model.wording import counted, joined
from unmoor.policy.shutdown.schedule import Schedule

_UNKNOWN = Gate(
    "configuration",
    Result.REFUSE,
    f"no agent has written the annotation {names.SHUTDOWN_CONFIG}, and the kubelet's own settings "
    "are not in the Node. By default the kubelet does not delay a shutdown",
    remedy="give its KubeletConfiguration with --config FILE, try periods with "
    "--shutdown-grace-period, or run `unmoor agent` on the node",
)
_INACTIVE = Gate(
    "configuration",
    Result.REFUSE,
    "no period is set, or the feature gate GracefulNodeShutdown is off",
    remedy="set shutdownGracePeriod or shutdownGracePeriodByPodPriority, with the gate on",
)


class ShutdownExplanation(Explanation, frozen=True):
    """``schedule``: None when no phases are known, or the node is down already."""

    schedule: Schedule | None = None


def explain(
    view: View, moment: Moment, node: Node, overrides: Overrides = Overrides()
) -> ShutdownExplanation:
    """Explain a node's shutdown. docs/explain.md lists the outcomes."""
    found = _graceful(view, node, overrides)
    if (state := outage.state_of(node)) is None:
        return found
    answer, because = f"Node {node.name} {state.words}.", outage.of_node(view, moment, node)
    if state.outcome in {outage.LOST.outcome, outage.OUT_OF_SERVICE.outcome}:
        return ShutdownExplanation(found.object, state.outcome, answer, because)
    return replace(found, outcome=state.outcome, answer=answer, because=(*because, *found.because))


def _graceful(view: View, node: Node, overrides: Overrides) -> ShutdownExplanation:
    subject, found = f"node/{node.name}", preview.preview_of(view, node, overrides)
    if found is None:
        answer = f"The shutdown configuration of node {node.name} is not known."
        return ShutdownExplanation(subject, "unknown", answer, (_UNKNOWN,))
    planned, problems = found.schedule, tuple(_problems(view, node, found))
    facts = {"configured by": "the command line" if overrides.config else names.SHUTDOWN_CONFIG}
    if found.error or not planned.phases:
        answer = f"A shutdown of node {node.name} is not delayed: its pods go down with it."
        return ShutdownExplanation(subject, "inactive", answer, problems or (_INACTIVE,), facts)
    facts["limit"] = preview.about_limit(planned)
    if found.spared:
        facts["not stopped"] = f"{joined(found.spared)} (static, or the agent's own)"
    short = sum(bool(preview.shortfall(pod)) for pod in planned.pods)
    answer = (
        f"A shutdown of node {node.name} stops {counted(len(planned.pods), 'pod')} in up to "
        f"{planned.total_s}s; {f'{short} may be' if short else 'none is'} cut off."
    )
    if any(preview.early_plugins(view, node, planned)):
        answer += " A CSI node plugin stops too early."
    outcome = "at-risk" if problems else "graceful"
    return ShutdownExplanation(subject, outcome, answer, problems, facts, schedule=planned)


def _problems(view: View, node: Node, found: Preview) -> Iterator[Gate]:
    planned = found.schedule
    if planned.exceeds_limit:
        yield Gate("limit", Result.REFUSE, preview.about_limit(planned), remedy=preview.RAISE_LIMIT)
    if found.error:
        remedy = "run `unmoor agent --check-config` on the node"
        yield Gate("agent", Result.REFUSE, found.error, remedy=remedy)
        return
    for number, phase in enumerate(planned.phases, start=1):
        if asked := [pod.own_grace_s or 0 for pod in phase.pods if pod.is_shortened]:
            message = (
                f"its {phase.period_s}s are too short for {counted(len(asked), 'pod')} with a "
                f"terminationGracePeriodSeconds of up to {max(asked)}"
            )
            yield Gate(f"phase {number}", Result.REFUSE, message, remedy=preview.MORE_TIME)
    for plugin, why in preview.early_plugins(view, node, planned):
        yield Gate("/".join(plugin.key), Result.REFUSE, why, remedy=preview.LATER_PHASE)
