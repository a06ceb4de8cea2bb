"""Warnings about the pods that a manual drain evicts.

Bare pods, pods with emptyDir data and do-not-evict pods are evicted anyway. ``kubectl
drain`` rejects the first two without extra flags.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names
from unmoor.model.moment import Moment
from unmoor.policy import pods
from unmoor.policy.pods import StuckPodTimeouts


class DrainWarning(StrEnum):
    """A warning about a pod. The values are machine-readable."""

    BARE = "bare"
    EMPTY_DIR = "emptyDir"
    DO_NOT_EVICT = "do-not-evict"


SINGLE_POD_MESSAGES = {
    DrainWarning.BARE: "it has no controller and is not recreated",
    DrainWarning.EMPTY_DIR: "its emptyDir data is lost",
    DrainWarning.DO_NOT_EVICT: (
        f"it is annotated {names.DO_NOT_EVICT}, which a manual drain ignores"
    ),
}
"""Messages for one pod."""
SUMMARY_MESSAGES = {
    DrainWarning.BARE: "without a controller",
    DrainWarning.EMPTY_DIR: "with emptyDir data that is lost",
    DrainWarning.DO_NOT_EVICT: f"annotated {names.DO_NOT_EVICT}",
}
"""Phrases that follow a pod count."""


def get_warnings(pod: Pod) -> tuple[DrainWarning, ...]:
    checks = {
        DrainWarning.BARE: pod.is_bare,
        DrainWarning.EMPTY_DIR: pod.has_empty_dir,
        DrainWarning.DO_NOT_EVICT: pod.is_do_not_evict,
    }
    return tuple(warning for warning, applies in checks.items() if applies)


def group_by_warning(
    node_pods: Iterable[Pod], moment: Moment, timeouts: StuckPodTimeouts
) -> dict[DrainWarning, tuple[str, ...]]:
    """Return ``namespace/name`` of the pods that a drain evicts, grouped by warning."""
    groups: dict[DrainWarning, list[str]] = {warning: [] for warning in DrainWarning}
    for pod in pods.filter_evictable(node_pods, moment, timeouts):
        for warning in get_warnings(pod):
            groups[warning].append("/".join(pod.key))
    return {warning: tuple(pod_names) for warning, pod_names in groups.items() if pod_names}


def describe_warnings(groups: dict[DrainWarning, tuple[str, ...]]) -> str:
    """Summarize the warnings in one sentence, or return "" if there are none."""
    parts = [
        f"{len(pod_names):,} {SUMMARY_MESSAGES[warning]} ({format_names(pod_names)})"
        for warning, pod_names in groups.items()
    ]
    return f"evicted anyway: {'; '.join(parts)}" if parts else ""
