"""Reports whether the eviction webhook works, and which drains it holds.

The leader publishes the result of its self-check on its Lease. A configuration without such a
Lease means that nothing answers, so that the API server admits every eviction.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime

from msgspec.structs import replace

from unmoor.analysis.released_pods import describe_abandonment, describe_remedy
from unmoor.analysis.status.drains import list_held
from unmoor.analysis.status.schema import (
    ControllerState,
    HeldDrainCause,
    HeldDrainStatus,
    ProblemKind,
    SetupProblem,
    WebhookState,
    WebhookStatus,
)
from unmoor.analysis.status.setup import Setup, find_leader, list_leaders
from unmoor.drain.clients.drainers import is_opted_out
from unmoor.model import names
from unmoor.model.formatting import format_names
from unmoor.model.installation import Installation, Leader
from unmoor.model.kinds import PODS, VALIDATING_WEBHOOKS, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import Method

_UNREACHABLE = "the eviction webhook is unreachable, so the drains of others are not protected"
_NETWORK_REMEDY = (
    "let the API server and the other replica reach the webhook's port of unmoor's pods (9443 by "
    "default), in firewalls and NetworkPolicies, and read the controller's log"
)
_START_REMEDY = (
    "check that unmoor's pods are ready, or remove the webhook with `unmoor uninstall`; a "
    "controller with --no-leader-election cannot be seen"
)


def assume_webhook_mode(view: View, setup: Setup) -> Setup:
    """Until a controller has led, the configuration is all that shows what is installed."""
    if setup.controller.state is not ControllerState.ABSENT or not _list_configurations(view):
        return setup
    message = "not found: no namespace has a Lease of unmoor"
    return setup._replace(controller=replace(setup.controller, message=message, mode="webhook"))


def is_protecting(installation: Installation, now: datetime) -> bool:
    """Return whether the webhook holds the evictions of other clients."""
    return any(
        leader.webhook == names.WEBHOOK_REACHABLE and leader.name != names.OBSERVER_LEASE
        for leader in list_leaders(installation, now)
    )


def check_webhook(
    view: View, moment: Moment, setup: Setup
) -> tuple[WebhookStatus | None, list[SetupProblem]]:
    """Return no status if the cluster has no webhook, or if the Leases are not known."""
    found = (find_leader(setup.installation, name, moment.wall) for name in names.OWN_LEASES)
    leaders = [leader for leader in found if leader and leader.webhook]
    acting = [leader for leader in leaders if leader.name != names.OBSERVER_LEASE]
    status, problems = _check_reachability(view, moment, setup, next(iter(leaders), None))
    has_controller = None if setup.installation.leaders is None else bool(acting)
    problems += _check_released_pods(view, moment, has_controller=has_controller)
    if acting:
        problems += (*_check_second_leader(acting), *_check_opt_outs(view))
    return status, problems


def _check_reachability(
    view: View, moment: Moment, setup: Setup, leader: Leader | None
) -> tuple[WebhookStatus | None, list[SetupProblem]]:
    if leader is None:
        configured = _list_configurations(view)
        if not configured or setup.installation.leaders is None:
            return None, []
        return _report_unreachable(
            f"no controller serves {format_names(configured)}", _START_REMEDY
        )
    if leader.webhook not in {names.WEBHOOK_REACHABLE, names.WEBHOOK_UNCHECKED}:
        return _report_unreachable(leader.webhook, _NETWORK_REMEDY)
    is_checked = leader.webhook == names.WEBHOOK_REACHABLE
    message = "reachable" if is_checked else "starting"
    if leader.name == names.OBSERVER_LEASE:
        message += ", and only observes"
    held = tuple(_list_drains(view, moment))
    state = WebhookState.REACHABLE if is_checked else WebhookState.STARTING
    return WebhookStatus(state, message, held), []


def _check_released_pods(
    view: View, moment: Moment, *, has_controller: bool | None
) -> Iterator[SetupProblem]:
    for pod in view.sorted(PODS):
        if pod.metadata.labels.get(names.SURGING) not in {names.SURGED_BY_WEBHOOK, Method.DRAIN}:
            continue
        if cause := describe_abandonment(view, pod, moment, has_controller=has_controller):
            remedy = describe_remedy(view, pod, has_controller=has_controller)
            yield SetupProblem(ProblemKind.SURGE, cause, remedy, objects=(str(object_ref(pod)),))


def _check_second_leader(acting: Sequence[Leader]) -> Iterator[SetupProblem]:
    """Two controllers of one mode find each other's Lease, but those of different modes do not."""
    if acting[1:]:
        holders = format_names([f"{leader.namespace}/{leader.holder}" for leader in acting])
        summary = "several controllers serve the eviction webhook"
        cause = f"{summary} ({holders}), so they may hold pods needlessly and surge twice"
        remedy = "turn the webhook off in all but one, or remove the one with --mode webhook"
        yield SetupProblem(ProblemKind.WEBHOOK, cause, remedy, summary=summary)


def _check_opt_outs(view: View) -> Iterator[SetupProblem]:
    """The annotation outlasts the drain for which it was set. It stays out of the headline."""
    nodes = sorted(n.name for n in view.present_nodes() if is_opted_out(n) and not n.is_deleting)
    if nodes:
        cause = (
            f"the eviction webhook protects no drain of node{'s' if nodes[1:] else ''} "
            f'{format_names(nodes)}, because of the annotation {names.WEBHOOK}: "false"'
        )
        remedy = f"run `kubectl annotate node {'NAME' if nodes[1:] else nodes[0]} {names.WEBHOOK}-`"
        yield SetupProblem("opt-out", cause, remedy, objects=tuple(f"node/{n}" for n in nodes))


def describe_activity(status: WebhookStatus | None) -> str:
    """Return the sentence on the webhook for the headline of ``unmoor status``."""
    if status is None:
        return "The eviction webhook has stopped, so the drains of others are not protected."
    if nodes := [drain.node for drain in status.drains]:
        drains = "drains of nodes" if nodes[1:] else "drain of node"
        cause = f"{f'. On {nodes[0]},' if nodes[1:] else ':'} {status.drains[0].causes[0].cause}"
        return f"The eviction webhook holds the {drains} {format_names(nodes)}{cause.rstrip('.')}."
    return f"The eviction webhook is {status.message}. It holds no drain."


def _report_unreachable(cause: str, remedy: str) -> tuple[WebhookStatus, list[SetupProblem]]:
    kind = ProblemKind.WEBHOOK
    problem = SetupProblem(kind, f"{_UNREACHABLE}: {cause}", remedy, summary=_UNREACHABLE)
    return WebhookStatus(WebhookState.UNREACHABLE, "unreachable"), [problem]


def _list_configurations(view: View) -> list[str]:
    """A dump has no names of webhooks, so unmoor's is recognized by its selector."""
    return [
        f"validatingwebhookconfiguration/{configuration.name}"
        for configuration in view.sorted(VALIDATING_WEBHOOKS)
        if any(entry.namespace_selector.uses(names.WEBHOOK) for entry in configuration.webhooks)
    ]


def _list_drains(view: View, moment: Moment) -> Iterator[HeldDrainStatus]:
    for drain, blockers in list_held(view, moment, has_webhook=True):
        messages = [blocker.message for blocker in blockers]
        yield HeldDrainStatus(
            node=drain.node.name,
            drainer=drain.drainer.name.lower(),
            message=f"node {drain.node.name} is being drained {drain.drainer.value}",
            since=drain.since,
            until=drain.until,
            pods=tuple("/".join(pod.key) for pod in drain.pods),
            remedy=messages[0].remedy,
            causes=tuple(HeldDrainCause(message.cause, message.remedy) for message in messages),
        )
