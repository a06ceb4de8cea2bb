"""Cancels the drain of a node whose pods have been held for too long.

``policy.disruption.workloads.held_drains`` decides which pods those are. The timers are in memory,
so a restart can lengthen a wait but never cuts it short.
"""

from __future__ import annotations

from collections.abc import Mapping

from unmoor.model.config.settings import LAST_REPLICA_WAIT
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.health import stall
from unmoor.policy.disruption.workloads import held_drains
from unmoor.policy.methods.registry import get_method
from unmoor.policy.pod_moves import last_replica, workload_health
from unmoor.policy.pod_moves.serving_pods import KeptPod
from unmoor.policy.verdict import Reason, Verdict

REASONS = frozenset({Reason.LAST_REPLICA, Reason.PODS_CANNOT_START})


def find_kept_nodes(
    view: View, command: Disruption, held_since: Mapping[str, float], moment: Moment
) -> tuple[tuple[Verdict, ...], dict[str, float]]:
    """Return a verdict for each node that stays, and when each wait of a held pod began."""
    if command.phase is not DisruptionPhase.DELETING:
        return (), {}
    verdicts, timers = dict[str, Verdict](), dict[str, float]()
    for node in stall.list_remaining_nodes(view, command):
        held = held_drains.list_held(view, command, node, moment)
        if not (held and held_drains.may_keep_node(view, command, node, moment)):
            continue
        for kept in held:
            waits = {}
            if not last_replica.is_replacement_delayed(view, kept.workload, moment):
                waits[kept.pod.uid] = held_drains.get_wait_s(view, command, kept)
            if kept.failure and not kept.is_new:
                waits[f"{kept.pod.uid}/failure"] = held_drains.FAILURE_GRACE_S
            timers |= {key: held_since.get(key, moment.mono) for key in waits}
            if any(moment.mono >= timers[key] + wait_s for key, wait_s in waits.items()):
                verdicts.setdefault(node.name, _build_verdict(view, command, node, kept))
    return tuple(verdicts.values()), timers


def _build_verdict(view: View, command: Disruption, node: Node, kept: KeptPod) -> Verdict:
    rejection = kept.rejection
    cause = rejection.message
    if not kept.failure:
        start = last_replica.get_start_time(view, kept.pod, command.moved)
        limit = workload_health.describe_timeout(view, LAST_REPLICA_WAIT, start)
        cause = f"no other replica became ready within {limit}, and {cause}"
    return Verdict(
        subject=object_ref(node),
        method=get_method(command),
        reason=rejection.reason,
        message=f"{command.name} keeps node {node.name}: {cause}",
        evidence={"disruption": command.name, **rejection.evidence},
        event="DeprovisioningCancelled",
        is_warning=True,
        also_publish_on=(object_ref(command), object_ref(kept.pod)),
    )
