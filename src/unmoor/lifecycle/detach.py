"""Which volumes must let go of a node before its machine may end? (case T05)

A volume of an evicted pod is waited for, so that its successor can mount it elsewhere; not those of
pods that stay (DaemonSet, static) nor those that many nodes may use at once. The wait has a limit,
six minutes by default: as long as Kubernetes' own controller waits for an unmount.

Must not: detach anything.
"""

from __future__ import annotations

from unmoor.lifecycle.whereabouts import proves_absence
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.snapshot import View
from unmoor.model.storage import PersistentVolumeClaim
from unmoor.policy.shutdown import taint_record
from unmoor.policy.shutdown.situation import situation_of

ONE_NODE_MODES = frozenset(("ReadWriteOnce", "ReadWriteOncePod"))


def awaited(view: View, node: Node) -> tuple[str, ...]:
    """Return the names of the volumes that are still attached and should not be."""
    attached = [
        attachment.spec.source.persistent_volume_name
        for attachment in view.attachments_on(node.name)
        if attachment.status.attached
    ]
    if not attached:
        return ()
    staying = {
        (pod.namespace, volume.persistent_volume_claim.claim_name)
        for pod in view.pods_on(node.name)
        if pod.is_of_its_node
        for volume in pod.spec.volumes
        if volume.persistent_volume_claim is not None
    }
    return tuple(name for name in attached if name and _holds(view.claims_of(name), staying))


def stranded(view: View, node: Node, moment: Moment) -> tuple[str, ...]:
    """Return the volumes of a dead machine that the out-of-service taint will free (R20).

    Without the Node, Kubernetes sees no taint and waits six minutes. But nothing is waited for
    where there is no taint and none will come: the automation is off or held, or has no proof.
    """
    if not view.attachments_on(node.name):
        return ()
    if not taint_record.taints_of(node):
        answer = view.instance(node.provider_id)
        is_absent = answer is not None and proves_absence(view, answer, node.provider_id)
        is_unprovable = is_absent and not view.identity.has_fencing
        is_held = not view.settings.out_of_service or taint_record.why_held(view, node, moment)
        if is_unprovable or is_held:
            return ()
    return situation_of(view, node, moment).volumes_left


def is_futile(view: View, node: Node, moment: Moment) -> bool:
    """True when the machine is off with all its volumes mounted, and no taint will free them.

    Kubernetes' six minutes begin only when the pods are gone, which they are after the Node.
    """
    answer = view.instance(node.provider_id)
    if answer is None or answer.result is None or not answer.result.state.is_powered_off:
        return False
    volumes = situation_of(view, node, moment).volumes
    are_stuck = all(one.is_mounted and not one.is_detaching for one in volumes)
    return are_stuck and not stranded(view, node, moment)


def _holds(claims: tuple[PersistentVolumeClaim, ...], staying: set[tuple[str, str]]) -> bool:
    if any(claim.key in staying for claim in claims):
        return False
    return any(set(claim.spec.access_modes) <= ONE_NODE_MODES for claim in claims)
