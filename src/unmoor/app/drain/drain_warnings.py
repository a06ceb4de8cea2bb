"""Warnings about the pods that a manual drain evicts.

As in ``kubectl drain``, bare pods and pods with emptyDir data are refused unless a flag accepts
their loss. Pods that an annotation protects are evicted anyway.
"""

from collections.abc import Collection, Iterable
from enum import StrEnum

from unmoor.drain import pods
from unmoor.drain.facts.pod_protection import check_do_not_disrupt
from unmoor.drain.pods import StuckPodTimeouts
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View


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
FLAGS = {DrainWarning.BARE: "--force", DrainWarning.EMPTY_DIR: "--delete-emptydir-data"}
"""The warnings that stop a drain, each with the flag of ``kubectl drain`` that accepts it."""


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


def list_refusals(
    view: View, nodes: Iterable[str], moment: Moment, refused: Collection[DrainWarning]
) -> tuple[str, ...]:
    """Return a line for each ``refused`` warning that applies to the pods of these nodes."""
    on_nodes = (pod for node in nodes for pod in view.pods_on(node))
    groups = group_by_warning(on_nodes, moment, pods.get_stuck_timeouts(view))
    return tuple(
        f"{pluralize(len(pod_names), 'pod')} {SUMMARY_MESSAGES[warning]} "
        f"({format_names(pod_names)}); add {FLAGS[warning]} to accept that"
        for warning, pod_names in groups.items()
        if warning in refused
    )


def describe_warnings(groups: dict[DrainWarning, tuple[str, ...]]) -> str:
    """Summarize the warnings in one sentence, or return "" if there are none."""
    parts = [
        f"{len(pod_names):,} {SUMMARY_MESSAGES[warning]} ({format_names(pod_names)})"
        for warning, pod_names in groups.items()
    ]
    return f"evicted anyway: {'; '.join(parts)}" if parts else ""
