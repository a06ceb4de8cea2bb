"""Explains how a node's shutdown affects its pods, or the node's state if it is already down.

The kubelet's shutdown settings are not in the API objects. Unless an agent or the user provides
settings, they are reported as unknown rather than guessed.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.analysis import shutdown_preview
from unmoor.analysis.diagnosis import outage
from unmoor.analysis.diagnosis.schema import Explanation, GateCheck, GateResult
from unmoor.analysis.shutdown_preview import ShutdownOverrides, ShutdownPreview
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.formatting import join_limited, pluralize
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.shutdown.schedule import ShutdownSchedule

_UNKNOWN = GateCheck(
    "configuration",
    GateResult.REFUSE,
    f"no agent has set the annotation {names.SHUTDOWN_CONFIG}, and the Node does not expose the "
    "kubelet's settings. By default the kubelet does not delay a shutdown",
    remedy=(
        "pass its KubeletConfiguration with --config FILE, try periods with "
        "--shutdown-grace-period, or run `unmoor agent` on the node"
    ),
)
_INACTIVE = GateCheck(
    "configuration",
    GateResult.REFUSE,
    "no period is set, or the feature gate GracefulNodeShutdown is off",
    remedy="set shutdownGracePeriod or shutdownGracePeriodByPodPriority, and enable the gate",
)


class ShutdownExplanation(Explanation, frozen=True):
    """An explanation that includes the schedule by which the pods would be stopped.

    ``schedule`` is None if no grace periods are configured or known, or if the node is already
    down.
    """

    schedule: ShutdownSchedule | None = None


def explain_shutdown(
    view: View, moment: Moment, node: Node, overrides: ShutdownOverrides = ShutdownOverrides()
) -> ShutdownExplanation:
    """Explain a node's shutdown. The package's docstring lists the outcomes."""
    if view.is_gone(node):
        gates, outcome = (
            outage.explain_node_outage(view, moment, node),
            outage.SHUTTING_DOWN.outcome,
        )
        return ShutdownExplanation(f"node/{node.name}", outcome, outage.describe_gone(node), gates)
    explanation = _explain_graceful(view, node, overrides)
    if (state := outage.get_outage_state(node)) is None:
        return explanation
    summary = f"Node {node.name} {state.description}."
    gates = outage.explain_node_outage(view, moment, node)
    if state.outcome in {outage.UNREACHABLE.outcome, outage.OUT_OF_SERVICE.outcome}:
        return ShutdownExplanation(explanation.object, state.outcome, summary, gates)
    return replace(
        explanation, outcome=state.outcome, answer=summary, because=(*gates, *explanation.because)
    )


def _explain_graceful(view: View, node: Node, overrides: ShutdownOverrides) -> ShutdownExplanation:
    ref = f"node/{node.name}"
    preview = shutdown_preview.preview_shutdown(view, node, overrides)
    if preview is None:
        summary = f"The shutdown configuration of node {node.name} is unknown."
        return ShutdownExplanation(ref, "unknown", summary, (_UNKNOWN,))
    schedule, problems = preview.schedule, tuple(_find_problems(view, node, preview))
    details = {"configured by": "the command line" if overrides.config else names.SHUTDOWN_CONFIG}
    if preview.error or not schedule.phases:
        summary = f"A shutdown of node {node.name} is not delayed: its pods get no grace period."
        return ShutdownExplanation(ref, "inactive", summary, problems or (_INACTIVE,), details)
    details["limit"] = shutdown_preview.describe_limit(schedule)
    if preview.skipped_pods:
        details["not stopped"] = (
            f"{join_limited(preview.skipped_pods)} (static, or the agent's own)"
        )
    cut_off = sum(bool(shutdown_preview.describe_shortfall(pod)) for pod in schedule.pods)
    summary = (
        f"A shutdown of node {node.name} stops {pluralize(len(schedule.pods), 'pod')} in up to "
        f"{schedule.total_s}s; {f'{cut_off} may be' if cut_off else 'none is'} cut off."
    )
    if any(shutdown_preview.find_early_csi_plugins(view, node, schedule)):
        summary += " A CSI node plugin stops too early."
    outcome = "at-risk" if problems else "graceful"
    return ShutdownExplanation(ref, outcome, summary, problems, details, schedule=schedule)


def _find_problems(view: View, node: Node, preview: ShutdownPreview) -> Iterator[GateCheck]:
    schedule = preview.schedule
    if schedule.exceeds_limit:
        yield GateCheck(
            "limit",
            GateResult.REFUSE,
            shutdown_preview.describe_limit(schedule),
            remedy=shutdown_preview.RAISE_LIMIT_REMEDY,
        )
    if preview.error:
        remedy = "run `unmoor agent --check-config` on the node"
        yield GateCheck("agent", GateResult.REFUSE, preview.error, remedy=remedy)
        return
    for number, phase in enumerate(schedule.phases, start=1):
        if grace_periods := [pod.requested_grace_s or 0 for pod in phase.pods if pod.is_shortened]:
            message = (
                f"its {phase.period_s}s are too short for {pluralize(len(grace_periods), 'pod')} "
                f"with a terminationGracePeriodSeconds of up to {max(grace_periods)}"
            )
            yield GateCheck(
                f"phase {number}",
                GateResult.REFUSE,
                message,
                remedy=shutdown_preview.MORE_TIME_REMEDY,
            )
    for plugin, detail in shutdown_preview.find_early_csi_plugins(view, node, schedule):
        yield GateCheck(
            "/".join(plugin.key),
            GateResult.REFUSE,
            detail,
            remedy=shutdown_preview.LATER_PHASE_REMEDY,
        )
