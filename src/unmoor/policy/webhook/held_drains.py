"""Lists the drains that the webhook holds, for ``status`` and for the alert on long waits."""

from collections.abc import Iterator
from datetime import datetime
from typing import NamedTuple

from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View
from unmoor.policy.drain import drainers, waits
from unmoor.policy.drain.drainers import Drainer


class HeldDrain(NamedTuple):
    """A node whose client waits, its hard end if it has one, and the pods that are still on it."""

    node: Node
    drainer: Drainer
    since: datetime
    until: datetime | None
    pods: tuple[Pod, ...]


def list_held(view: View, now: datetime) -> Iterator[HeldDrain]:
    """A node keeps its waits after a drain has emptied it, until it is uncordoned."""
    for node in view.present_nodes():
        held = [w for w in waits.read_clients(node).values() if w.is_held and w.is_active(now)]
        if not held or (drainer := drainers.find_drainer(view, node)) is None:
            continue
        since = min(wait.since for wait in held)
        until = drainers.get_limits(view, node, since).hard_end
        pods = tuple(
            pod
            for pod in view.pods_on(node.name)
            if not (pod.is_terminal or pod.is_deleting or pod.is_daemon_or_static)
        )
        if pods and (until is None or now < until):
            yield HeldDrain(node, drainer, since, until, pods)
