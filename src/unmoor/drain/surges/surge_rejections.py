"""Finds and explains the API server's rejections of a surge's patches."""

from typing import Any

from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Observation, Problem, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text

PERMISSION_REMEDY = "set the chart value surge.enabled=true, or grant the same permissions"
MAX_REJECTION_CHARS = 400
"""The API server names the pod and the policy first, and the policy's own message last."""
REJECTION_TTL_S = 30.0
"""A rejected patch fails the pod's surge for this long. Then the next one is sent."""
_DRY_RUNS = (QueryKind.RELEASE_DRY_RUN, QueryKind.RESTORE_DRY_RUN)


def is_missing_permission(denial: Problem) -> bool:
    return "cannot patch" in denial.message or "cannot set an ownerRef" in denial.message


def find_denial(view: View, pod: Pod) -> Problem | None:
    denied = find_denied_request(view, pod)
    return denied.problem if denied else None


def find_denied_request(view: View, pod: Pod) -> Observation[Any] | None:
    """Return a denial of the latest dry runs, or of a patch that was sent after them."""
    results = [result for query in _DRY_RUNS if (result := view.observation(query, pod.uid))]
    write = view.observation(QueryKind.WRITE, pod.uid)
    if write and all(write.at.mono >= result.at.mono for result in results):
        results.append(write)
    return next((r for r in results if r.problem and r.problem.is_denial), None)


def has_problem(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a dry run has failed for any reason, or a patch has a short while ago."""
    results = (view.observation(query, pod.uid) for query in _DRY_RUNS)
    return any(r and r.problem for r in results) or find_rejection(view, pod, moment) is not None


def describe_rejection(problem: Problem) -> str:
    """Quote the API server, which names the policy or webhook, and add the remedy."""
    message = problem.message
    if not problem.is_denial:
        remedy = "check the admission webhooks for pods"
    elif is_missing_permission(problem):
        remedy = PERMISSION_REMEDY
    elif _is_from_older_chart(message):
        remedy = "upgrade the chart, whose admission policy is older than the controller"
    elif "unmoor may" in message or "pod updates may not change" in message:
        # These come from the chart's own policy and from the API server's validation.
        remedy = (
            "a mutating webhook probably changes the pod because it is older than the webhook's "
            "rule, so restart the Deployment"
        )
    else:
        remedy = "exempt unmoor from that policy, or restart the Deployment if its pods violate it"
    return f"({truncate_text(message, MAX_REJECTION_CHARS)}); {remedy}"


def _is_from_older_chart(message: str) -> bool:
    """Older policies allow fewer annotations, or no Deployment as the controller."""
    lacks_annotation = names.SURGE_SINCE in message and names.SURGE_DELETION_COST not in message
    return lacks_annotation or "an owner that is not the controller" in message


def find_rejection(view: View, pod: Pod, moment: Moment) -> Problem | None:
    """Return why the last patch of the pod was rejected, if that was a short while ago."""
    write = view.observation(QueryKind.WRITE, pod.uid)
    return write.problem if write and moment.mono < write.at.after(REJECTION_TTL_S) else None
