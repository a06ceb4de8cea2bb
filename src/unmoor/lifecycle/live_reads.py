"""Reads that bypass the informer caches: cloud discovery and live API reads.

A watch may stall, so the view can miss pods and nodes. Before an irreversible step, a controller
reads from the API server; the result is merged into the view, and the next reconcile decides on it.
Instance types and selector results are refreshed periodically.
"""

import functools
from collections.abc import Iterable
from itertools import islice
from math import inf
from typing import Any

import msgspec

from unmoor.engine import node_classes
from unmoor.model.core.meta import Object, Ref
from unmoor.model.core.node import Node
from unmoor.model.karpenter.discovery import get_selectors
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_class import validate
from unmoor.model.kinds import DISRUPTIONS, NODE_POOLS, NODES, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.modes import get_mode
from unmoor.model.state.observations import API_SERVER_QUERIES, Problem, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import offerings
from unmoor.steps.effects import Observe
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import Method, Reason, Verdict


def cloud_queries_due(view: View, moment: Moment) -> tuple[Observe, ...]:
    return (*types_due(view, moment), *discoveries_due(view, moment))


def types_due(view: View, moment: Moment) -> tuple[Observe, ...]:
    cached, scheme = offerings.get_observed_types(view), view.identity.scheme
    is_due = cached is None or moment.mono >= offerings.get_refresh_time(view, cached)
    return (Observe(kind=QueryKind.INSTANCE_TYPES, subject=scheme),) if is_due and scheme else ()


def discoveries_due(view: View, moment: Moment) -> tuple[Observe, ...]:
    """Return queries for the NodeClass selectors whose results are missing or overdue.

    The NodeClass controller normally makes these queries, but it does not see a Provisioner's
    inline ``provider``, and may lag behind a new pool.
    """
    timing, due = view.settings.timing, []
    for subject, is_inline in _selector_keys(view).items():
        if (observation := view.observation(QueryKind.SELECTION, subject)) is not None:
            is_failed = observation.problem is not None
            pause_s = (
                timing.pending_pod_retry_interval_s
                if is_failed
                else timing.node_template_refresh_interval_s
            )
            # The NodeClass controller refreshes the others, so they are overdue only after two
            # intervals.
            if moment.mono < observation.retry_at(pause_s if is_inline else 2 * pause_s):
                continue
        due.append(Observe(kind=QueryKind.SELECTION, subject=subject))
    return tuple(due)


def is_discovery_pending(view: View) -> bool:
    return any(view.observation(QueryKind.SELECTION, key) is None for key in _selector_keys(view))


def _selector_keys(view: View) -> dict[str, bool]:
    """Map the selectors of each valid NodeClass in use to whether a Provisioner has them inline."""
    keys: dict[str, bool] = {}
    has_cloud = view.identity.scheme and get_mode(view.identity).launches_instances
    if not has_cloud:
        return keys
    for node_pool in view.sorted(NODE_POOLS):
        template = node_classes.find_template(view, node_pool)
        if template is not None and not validate(template):
            subject = get_selectors(template).subject
            keys[subject] = keys.get(subject) or node_pool.inline_provider is not None
    return keys


MAX_NODE_READS_PER_STEP = 1_000


LIST_NODES = Observe(kind=QueryKind.NODES, subject="all", cause="listing nodes")


class LiveRead(msgspec.Struct, frozen=True):
    """A query, the object and method that need it, and how long its result is valid."""

    query: Observe
    subject: Object
    method: Method
    max_age_s: float


def list_pods(view: View, node: Node, method: Method) -> LiveRead:
    query = Observe(kind=QueryKind.PODS, subject=node.name, cause="listing the node's pods")
    return LiveRead(query, node, method, view.settings.timing.pod_list_ttl_s)


def get_node(view: View, node_claim: NodeClaim) -> LiveRead:
    ref = NODES.ref(node_claim.node_name)
    query = Observe(
        kind=QueryKind.OBJECT, subject=str(ref), ref=ref, cause="confirming that the node is gone"
    )
    return LiveRead(query, node_claim, Method.LIFECYCLE, view.settings.timing.not_found_ttl_s)


def list_nodes(view: View, subject: Object) -> LiveRead:
    """Return a live list of all nodes, since a node that the watch missed may be on any
    instance.
    """
    return LiveRead(LIST_NODES, subject, Method.LIFECYCLE, view.settings.timing.pod_list_ttl_s)


def list_missing_node_pods(view: View, node_claim: NodeClaim) -> LiveRead:
    query = Observe(
        kind=QueryKind.PODS, subject=node_claim.node_name, cause="listing the missing node's pods"
    )
    return LiveRead(query, node_claim, Method.LIFECYCLE, view.settings.timing.pod_list_ttl_s)


def confirm_command_gone(
    view: View, subject: Object, command: str, moment: Moment
) -> Step[Any] | None:
    """Return None if a recent live read found no such Disruption; otherwise a step.

    An old result is ignored, since a new command may reuse the name. The step is empty if the
    Disruption exists.
    """
    ref = DISRUPTIONS.ref(command)
    observation = view.observation(QueryKind.OBJECT, str(ref))
    max_age_s = view.settings.timing.not_found_ttl_s
    query = Observe(
        kind=QueryKind.OBJECT,
        subject=str(ref),
        ref=ref,
        cause="confirming that the Disruption is gone",
    )
    if observation is None or moment.mono > observation.at.after(max_age_s):
        return Step(effects=(query,))
    if observation.problem is None or observation.is_not_found:
        return None if observation.is_not_found else Step()
    verdict = read_error_verdict(object_ref(subject), Method.LIFECYCLE, query, observation.problem)
    return Step(verdicts=(verdict,))


def ensure_pods_listed(
    view: View, nodes: Iterable[Node], method: Method, since: float, moment: Moment
) -> Step[Any] | None:
    """Apply :func:`ensure_fresh` to the pods of these nodes, in batches.

    Results do not expire here: the nodes are cordoned, and each is read again before termination.
    """
    if moment.mono < since:
        return Step(wake_at=since)
    reads = (msgspec.structs.replace(list_pods(view, n, method), max_age_s=inf) for n in nodes)
    steps = (ensure_fresh(view, read, since, moment) for read in reads)
    pending = tuple(islice((step for step in steps if step is not None), MAX_NODE_READS_PER_STEP))
    return functools.reduce(join, pending) if pending else None


def ensure_fresh(view: View, read: LiveRead, since: float, moment: Moment) -> Step[Any] | None:
    """Return None if the read has a fresh result; otherwise a step that sends it or waits.

    Results from before ``since`` (monotonic) are ignored.
    """
    if moment.mono < since:
        return Step(wake_at=since)
    obs = view.observation(read.query.kind, read.query.subject)
    if obs is None:
        return Step(effects=(read.query,))
    if obs.problem is None or obs.is_not_found:
        # The result of a list of nodes is the monotonic time at which that list began.
        is_early = isinstance(obs.result, float) and obs.result < since
        is_stale = moment.mono > obs.at.after(read.max_age_s)
        return Step(effects=(read.query,)) if is_early or is_stale else None
    retry_s = obs.problem.retry_after_s or view.settings.timing.drain_poll_interval_s
    if moment.mono >= (due := obs.at.after(retry_s)):
        return Step(effects=(read.query,))
    verdict = read_error_verdict(object_ref(read.subject), read.method, read.query, obs.problem)
    return report_step(verdict, wake_at=due)


def read_error_verdict(subject: Ref, method: Method, query: Observe, problem: Problem) -> Verdict:
    source = "the API server" if query.kind in API_SERVER_QUERIES else "the cloud"
    return Verdict(
        subject=subject,
        method=method,
        reason=Reason.AWAITING_CONFIRMATION,
        message=(
            f"{subject}: a read from {source} failed while {query.cause} ({problem.kind}): "
            f"{problem.message}; retrying before deleting anything"
        ),
        evidence={"code": problem.code},
        event="NotConfirmed",
        is_warning=True,
    )
