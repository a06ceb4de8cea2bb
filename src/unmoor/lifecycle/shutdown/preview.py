"""What would a graceful shutdown of this node do? Shared by ``explain shutdown`` and ``check``.

Must not: group or time pods itself (``policy.shutdown.schedule``).
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy.shutdown import published
from unmoor.policy.shutdown.attach_detach import volumes_of
from unmoor.policy.shutdown.config import Config
from unmoor.policy.shutdown.schedule import Schedule, ScheduledPod, schedule
from unmoor.policy.shutdown.situation import named

RAISE_LIMIT = (
    "shorten the periods, or raise InhibitDelayMaxSec; `unmoor agent --check-config` on the node "
    "names the file that sets it"
)
MORE_TIME = "lengthen the phase, or give the pod the priority of a longer one"
LATER_PHASE = (
    "give the plugin a higher priority than those pods, such as system-node-critical, and add a "
    "phase for that priority if there is none"
)


class Overrides(msgspec.Struct, frozen=True):
    """What to assume in place of the agent's annotation. ``limit_s``: ``InhibitDelayMaxSec``."""

    config: Config | None = None
    limit_s: float | None = None


class Preview(msgspec.Struct, frozen=True):
    """``error``: why the agent has no lock. ``spared``: running pods that it does not stop."""

    schedule: Schedule
    error: str
    spared: tuple[str, ...]


def preview_of(view: View, node: Node, overrides: Overrides) -> Preview | None:
    """Lay out the node's shutdown; None when no configuration is known.

    A node without an agent is taken to be shut down by its kubelet, which stops static pods too.
    """
    agent = published.of_node(node)
    # The published limit does not hold for other periods: the agent would raise it for them.
    used = agent if overrides.config is None else published.Published(overrides.config)
    if used is None:
        return None
    stopped, spared = [], []
    for pod in view.pods_on(node.name):
        if agent is None or published.is_terminated_by_agent(pod, agent.own_pod):
            stopped.append(pod)
        elif not pod.is_terminal:
            spared.append("/".join(pod.key))
    limit_s = used.limit_s if overrides.limit_s is None else overrides.limit_s
    return Preview(schedule(used.config, stopped, limit_s), used.error, tuple(spared))


def shortfall(pod: ScheduledPod) -> str:
    """Say why the pod may be killed before its own grace period ends; "" if it cannot be."""
    if pod.is_cut_off:
        return f"logind's limit may pass before its {pod.grace_s}s are over"
    return f"it asks for {pod.own_grace_s}s and gets {pod.grace_s}s" if pod.is_shortened else ""


def about_limit(planned: Schedule) -> str:
    """Compare the sum of the phases with logind's limit."""
    limit = "unknown" if planned.limit_s is None else f"{planned.limit_s:g}s"
    return f"the phases add up to {planned.requested_s}s; logind's InhibitDelayMaxSec is {limit}"


def early_plugins(view: View, node: Node, planned: Schedule) -> Iterator[tuple[Pod, str]]:
    """Yield each CSI node plugin that stops no later than a user of its volumes, and say so."""
    phase_of = {
        (pod.namespace, pod.name): number
        for number, phase in enumerate(planned.phases, start=1)
        for pod in phase.pods
    }
    pods = [pod for pod in view.pods_on(node.name) if pod.key in phase_of]
    for plugin in pods:
        served = {one.host_path.csi_driver for one in plugin.spec.volumes if one.host_path}
        for driver in sorted(served - {""}):
            number = phase_of[plugin.key]
            late = (pod for pod in pods if phase_of[pod.key] >= number)
            if users := ["/".join(pod.key) for pod in late if driver in _drivers(view, pod)]:
                stops = f"the node plugin of {driver} stops in phase {number}"
                yield plugin, f"{stops}, but has to unmount the volumes of {named(users, 'pod')}"


def _drivers(view: View, pod: Pod) -> set[str]:
    return {one.driver for one in volumes_of(pod, view)[0]}
