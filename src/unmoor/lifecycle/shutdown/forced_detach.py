"""Warnings about volumes that Kubernetes detaches by force after its timeout (004:242-249, R26).

kube-controller-manager only counts these. They show in the API all the same: on a node that is not
Ready and not out of service, a VolumeAttachment goes while ``status.volumesInUse`` still lists it.

Must not: ask or change anything.
"""

from __future__ import annotations

import msgspec

from unmoor.lifecycle.effects import Fact, say_all
from unmoor.lifecycle.step import Step
from unmoor.model.kinds import ref_of
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.snapshot import View
from unmoor.policy.shutdown.situation import is_mounted, rescue_command, situation_of
from unmoor.policy.shutdown.taint_record import taints_of
from unmoor.policy.verdict import Method, Reason, Verdict

UNMOUNT_S = 30.0
"""No warning comes sooner after a volume lost its pod. A kubelet reports an orderly unmount within
10 s, and our watch of Nodes may bring it later than that of VolumeAttachments brings the detach."""


class Memory(msgspec.Struct, frozen=True):
    """Droppable. ``mounted``: by (volume, attachment), since when it has no pod (monotonic)."""

    uid: str
    mounted: dict[tuple[str, str], float | None] = {}


def concerns(node: Node) -> bool:
    """True when the timeout applies to volumes of this node."""
    return bool(node.status.volumes_in_use) and not node.is_ready and not taints_of(node)


def advance(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    """Warn of what is about to be detached from the node called ``key``, and of what was."""
    node = view.node(key)
    if node is None or not concerns(node):
        return Step()
    before = memory if memory is not None and memory.uid == node.uid else Memory(node.uid)
    volumes = situation_of(view, node, moment).volumes
    attached = {(one.name, one.attachment): one for one in volumes if not one.is_detaching}
    mounted: dict[tuple[str, str], float | None] = {}
    pending, forced = [], []
    for pair, since in (dict.fromkeys(attached) | before.mounted).items():
        if not is_mounted(view, node, *pair):
            continue
        if pair in attached and attached[pair].pods:
            mounted[pair] = None
        elif since is None or moment.mono < since + UNMOUNT_S:
            mounted[pair] = moment.mono if since is None else since
        elif pair in attached:
            mounted[pair] = since
            pending.append(_pending(node, pair[0]))
        else:
            forced.append(_forced(node, pair[0]))
    verdicts = (*pending, *forced)
    return Step(
        effects=say_all(verdicts),
        memory=Memory(node.uid, mounted),
        verdicts=verdicts,
        wake_at=moment.after(view.settings.cadence.power_poll_s) if mounted else None,
        facts=tuple(Fact("volumes_force_detached_total") for _ in forced),
    )


def _pending(node: Node, volume: str) -> Verdict:
    return Verdict(
        subject=ref_of(node),
        method=Method.SHUTDOWN,
        reason=Reason.FORCED_DETACH_PENDING,
        message=(
            f"volume {volume} is still mounted on node {node.name}, which is not Ready: Kubernetes "
            "detaches it by force 6 minutes after its pod went (unless "
            "disable-force-detach-on-timeout is set), at the risk of data corruption; power the "
            f"machine off and run `{rescue_command(node)}`"
        ),
        evidence={"volume": volume},
        event="ForcedDetachPending",
        is_warning=True,
    )


def _forced(node: Node, volume: str) -> Verdict:
    return Verdict(
        subject=ref_of(node),
        method=Method.SHUTDOWN,
        reason=Reason.FORCE_DETACHED,
        message=(
            f"volume {volume} was detached by force from node {node.name} without being unmounted: "
            "if the machine was still running, there is a risk of data corruption; check the volume"
        ),
        evidence={"volume": volume},
        event="ForceDetached",
        is_warning=True,
        is_refusal=False,
    )
