"""Warns about volumes that Kubernetes force-detaches after its timeout.

kube-controller-manager only counts these in a metric. They show in the API as a VolumeAttachment
that is deleted while ``status.volumesInUse`` still lists it, on a NotReady node without the
out-of-service taint.
"""

import msgspec

from unmoor.model.core.node import Node
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.shutdown.non_graceful import (
    format_rescue_command,
    get_lost_node_status,
    is_mounted,
)
from unmoor.policy.shutdown.out_of_service_taint import get_out_of_service_taints
from unmoor.steps.effects import MetricSample, publish_all
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method, Reason, Verdict

UNMOUNT_S = 30.0
"""The minimum time between a volume losing its pod and a warning. A kubelet reports an unmount
within 10 s, and the Node watch may lag behind the VolumeAttachment watch.
"""


class Memory(msgspec.Struct, frozen=True):
    """The volumes that are still mounted on the node with UID ``uid``.

    ``mounted`` maps (volume, attachment) to the monotonic time since when no pod has used it, or to
    None while one does.
    """

    uid: str
    mounted: dict[tuple[str, str], float | None] = {}


def is_relevant(node: Node) -> bool:
    return (
        bool(node.status.volumes_in_use)
        and not node.is_ready
        and not get_out_of_service_taints(node)
    )


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    node = view.node(key)
    if node is None or not is_relevant(node):
        return Step()
    previous = memory if memory is not None and memory.uid == node.uid else Memory(node.uid)
    volumes = get_lost_node_status(view, node, moment).volumes
    attached = {(v.name, v.attachment): v for v in volumes if not v.is_detaching}
    mounted: dict[tuple[str, str], float | None] = {}
    pending, forced = [], []
    # A volume that is detached by force is no longer attached, so the volumes remembered from the
    # last step are checked too.
    for pair, since in (dict.fromkeys(attached) | previous.mounted).items():
        if not is_mounted(view, node, *pair):
            continue
        if pair in attached and attached[pair].pods:
            mounted[pair] = None
        elif since is None or moment.mono < since + UNMOUNT_S:
            mounted[pair] = moment.mono if since is None else since
        elif pair in attached:
            mounted[pair] = since
            pending.append(_pending_verdict(node, pair[0]))
        else:
            forced.append(_detached_verdict(node, pair[0]))
    verdicts = (*pending, *forced)
    return Step(
        effects=publish_all(verdicts),
        memory=Memory(node.uid, mounted),
        verdicts=verdicts,
        wake_at=moment.after(view.settings.timing.power_poll_interval_s) if mounted else None,
        metrics=tuple(MetricSample("volumes_force_detached_total") for _ in forced),
    )


def _pending_verdict(node: Node, volume: str) -> Verdict:
    return Verdict(
        subject=object_ref(node),
        method=Method.SHUTDOWN,
        reason=Reason.FORCED_DETACH_PENDING,
        message=(
            f"volume {volume} is still mounted on node {node.name}, which is not Ready: Kubernetes "
            "force-detaches it 6 minutes after its pod was deleted (unless "
            "disable-force-detach-on-timeout is set), at the risk of data corruption; power the "
            f"machine off and run `{format_rescue_command(node)}`"
        ),
        evidence={"volume": volume},
        event="ForcedDetachPending",
        is_warning=True,
    )


def _detached_verdict(node: Node, volume: str) -> Verdict:
    return Verdict(
        subject=object_ref(node),
        method=Method.SHUTDOWN,
        reason=Reason.FORCE_DETACHED,
        message=(
            f"volume {volume} was detached by force from node {node.name} without being unmounted: "
            "if the machine was still running, there is a risk of data corruption; check the volume"
        ),
        evidence={"volume": volume},
        event="ForceDetached",
        is_warning=True,
        is_blocking=False,
    )
