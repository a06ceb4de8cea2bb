"""Preview of a node's graceful shutdown, shared by ``explain shutdown`` and ``check``."""

from collections.abc import Iterator

import msgspec

from unmoor.analysis.csi_plugins import find_plugins
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import CSI_NODES
from unmoor.model.state.snapshot import View
from unmoor.policy.shutdown import agent_annotation
from unmoor.policy.shutdown.config import Config
from unmoor.policy.shutdown.non_graceful import format_items
from unmoor.policy.shutdown.schedule import ScheduledPod, ShutdownSchedule, build_schedule
from unmoor.policy.shutdown.volumes import get_pod_volumes

RAISE_LIMIT_REMEDY = (
    "shorten the periods or raise InhibitDelayMaxSec; run `unmoor agent --check-config` on the "
    "node to find the file that sets it"
)
MORE_TIME_REMEDY = "lengthen the phase, or give the pod the priority of a longer one"
LATER_PHASE_REMEDY = (
    "give the plugin a higher priority than those pods, such as system-node-critical, and add a "
    "phase for that priority if there is none"
)


class ShutdownOverrides(msgspec.Struct, frozen=True):
    """Shutdown settings to use instead of those that the node's agent published in its annotation.

    ``limit_s`` is logind's ``InhibitDelayMaxSec``.
    """

    config: Config | None = None
    limit_s: float | None = None


class ShutdownPreview(msgspec.Struct, frozen=True):
    """What a shutdown would do on one node.

    ``error`` is the agent's error from taking the systemd inhibitor lock, if any. ``skipped_pods``
    are the pods that the agent does not stop.
    """

    schedule: ShutdownSchedule
    error: str
    skipped_pods: tuple[str, ...]


def preview_shutdown(
    view: View, node: Node, overrides: ShutdownOverrides
) -> ShutdownPreview | None:
    """Return the node's shutdown schedule, or None if no configuration is known.

    Without an agent, the kubelet is assumed to run the shutdown; it also stops static pods.
    """
    agent = agent_annotation.read_agent_annotation(node)
    # With overridden grace periods, ignore the logind limit that the agent published: the agent
    # would raise that limit to fit them.
    effective = (
        agent if overrides.config is None else agent_annotation.AgentAnnotation(overrides.config)
    )
    if effective is None:
        return None
    stopped, skipped = [], []
    for pod in view.pods_on(node.name):
        if agent is None or agent_annotation.is_terminated_by_agent(pod, agent.own_pod):
            stopped.append(pod)
        elif not pod.is_terminal:
            skipped.append("/".join(pod.key))
    limit_s = effective.limit_s if overrides.limit_s is None else overrides.limit_s
    return ShutdownPreview(
        build_schedule(effective.config, stopped, limit_s), effective.error, tuple(skipped)
    )


def describe_shortfall(pod: ScheduledPod) -> str:
    """Return why the pod may be killed before its grace period ends, or "" if it cannot."""
    if pod.is_cut_off:
        return f"logind's limit may expire before its {pod.grace_s}s grace period ends"
    return (
        f"its grace period is shortened from {pod.requested_grace_s}s to {pod.grace_s}s"
        if pod.is_shortened
        else ""
    )


def describe_limit(plan: ShutdownSchedule) -> str:
    limit = "unknown" if plan.limit_s is None else f"{plan.limit_s:g}s"
    return f"the phases total {plan.requested_s}s; logind's InhibitDelayMaxSec is {limit}"


def find_early_csi_plugins(
    view: View, node: Node, plan: ShutdownSchedule
) -> Iterator[tuple[Pod, str]]:
    """Yield each CSI node plugin that stops no later than a pod using it, with a message."""
    phase_by_pod = {
        (pod.namespace, pod.name): phase_number
        for phase_number, phase in enumerate(plan.phases, start=1)
        for pod in phase.pods
    }
    pods = [pod for pod in view.pods_on(node.name) if pod.key in phase_by_pod]
    csi_node = view.get(CSI_NODES, node.name)
    drivers = {driver.name for driver in csi_node.spec.drivers} if csi_node else set()
    drivers.update(driver for pod in pods for driver in _get_csi_drivers(view, pod))
    # A plugin that the shutdown skips, such as a static pod, must still be matched to its driver.
    running = [pod for pod in view.pods_on(node.name) if not pod.is_terminal]
    for driver, plugins in find_plugins(running, drivers - {""}).items():
        for plugin in (pod for pod in plugins if pod.key in phase_by_pod):
            phase_number = phase_by_pod[plugin.key]
            late = (pod for pod in pods if phase_by_pod[pod.key] >= phase_number)
            if users := ["/".join(p.key) for p in late if driver in _get_csi_drivers(view, p)]:
                prefix = f"the node plugin of {driver} stops in phase {phase_number}"
                yield (
                    plugin,
                    f"{prefix}, but must still unmount the volumes of {format_items(users, 'pod')}",
                )


def _get_csi_drivers(view: View, pod: Pod) -> set[str]:
    return {volume.driver for volume in get_pod_volumes(pod, view)[0]}
