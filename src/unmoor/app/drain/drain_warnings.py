"""Warnings about the pods that a manual drain evicts.

Bare pods, pods with emptyDir data and pods that an annotation protects are evicted anyway.
``kubectl drain`` rejects the first two without extra flags.
"""

from collections.abc import Iterable
from enum import StrEnum

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names
from unmoor.model.moment import Moment
from unmoor.policy import pods
from unmoor.policy.drain.pod_protection import check_do_not_disrupt
from unmoor.policy.pods import StuckPodTimeouts


class DrainWarning(StrEnum):
    """A warning about a pod. The values are machine-readable."""

    BARE = "bare"
    EMPTY_DIR = "emptyDir"
    DO_NOT_EVICT = "do-not-evict"
    DO_NOT_DISRUPT = "do-not-disrupt"


SINGLE_POD_MESSAGES = {
    DrainWarning.BARE: "it has no controller and is not recreated",
    DrainWarning.EMPTY_DIR: "its emptyDir data is lost",
    DrainWarning.DO_NOT_EVICT: (
        f"it is annotated {names.DO_NOT_EVICT}, which a manual drain ignores"
    ),
    DrainWarning.DO_NOT_DISRUPT: (
        f"it is annotated {names.DO_NOT_DISRUPT}, which a manual drain ignores"
    ),
}
"""Messages for one pod."""
SUMMARY_MESSAGES = {
    DrainWarning.BARE: "without a controller",
    DrainWarning.EMPTY_DIR: "with emptyDir data that is lost",
    DrainWarning.DO_NOT_EVICT: f"annotated {names.DO_NOT_EVICT}",
    DrainWarning.DO_NOT_DISRUPT: f"annotated {names.DO_NOT_DISRUPT}",
}
"""Phrases that follow a pod count."""


def get_warnings(pod: Pod, moment: Moment) -> tuple[DrainWarning, ...]:
    checks = {
        DrainWarning.BARE: pod.is_bare,
        DrainWarning.EMPTY_DIR: pod.has_empty_dir,
        DrainWarning.DO_NOT_EVICT: pod.is_do_not_evict,
        DrainWarning.DO_NOT_DISRUPT: check_do_not_disrupt(pod, moment) is not None,
    }
    return tuple(warning for warning, applies in checks.items() if applies)


def list_node_warnings(node: Node | None) -> tuple[str, ...]:
    if node is None or node.metadata.annotations.get(names.DO_NOT_DISRUPT) != names.TRUE:
        return ()
    return (f"the node is annotated {names.DO_NOT_DISRUPT}, which a manual drain ignores",)


def group_by_warning(
    node_pods: Iterable[Pod], moment: Moment, timeouts: StuckPodTimeouts
) -> dict[DrainWarning, tuple[str, ...]]:
    """Return ``namespace/name`` of the pods that a drain evicts, grouped by warning."""
    groups: dict[DrainWarning, list[str]] = {warning: [] for warning in DrainWarning}
    for pod in pods.filter_evictable(node_pods, moment, timeouts):
        for warning in get_warnings(pod, moment):
            groups[warning].append("/".join(pod.key))
    return {warning: tuple(pod_names) for warning, pod_names in groups.items() if pod_names}


def describe_warnings(groups: dict[DrainWarning, tuple[str, ...]]) -> str:
    """Summarize the warnings in one sentence, or return "" if there are none."""
    parts = [
        f"{len(pod_names):,} {SUMMARY_MESSAGES[warning]} ({format_names(pod_names)})"
        for warning, pod_names in groups.items()
    ]
    return f"evicted anyway: {'; '.join(parts)}" if parts else ""
