"""The node constraints and attach counts of a pod's volumes.

As in kube-scheduler, a bound PVC restricts the pod to its volume's topology, and an unbound
WaitForFirstConsumer PVC to its storage class's. An unbound Immediate PVC makes the pod
unschedulable, as does an ephemeral volume's PVC that the pod does not own.

A generic ephemeral volume is deleted with its pod, so a bound pod that is rescheduled may go
wherever a WaitForFirstConsumer class can provision. An unbound PVC of a "no-provisioner" class
makes the pod unschedulable, since the volume that it will get is unknown.

In-tree volumes, inline ones too, count against the attach limit of their CSI driver.

A requirement also has what kube-scheduler does not know: the nodes that have run out of slots
before their limit, and the mount pod that the volume needs.
"""

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Sequence

import msgspec

from unmoor.engine.pods import mounts
from unmoor.model import names, resources
from unmoor.model.core.meta import with_meta
from unmoor.model.core.mount_pods import Mount
from unmoor.model.core.node_selector import FIELD_NAME, NodeSelectorTerm
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import Volume
from unmoor.model.core.storage import (
    PersistentVolume,
    PersistentVolumeClaim,
    PersistentVolumeSpec,
    StorageClass,
)
from unmoor.model.kinds import PVCS, STORAGE_CLASSES, VOLUMES
from unmoor.model.requirement import IN, NodeSelectorRequirement
from unmoor.model.state.snapshot import View

NO_PROVISIONER = "kubernetes.io/no-provisioner"
READ_WRITE_ONCE_POD = "ReadWriteOncePod"
ZONE_DELIMITER = "__"
"""Separates the zones in the label of a multi-zone volume."""
MIGRATED_DRIVERS = {
    "kubernetes.io/aws-ebs": "ebs.csi.aws.com",
    "kubernetes.io/gce-pd": "pd.csi.storage.gke.io",
    "kubernetes.io/azure-disk": "disk.csi.azure.com",
    "kubernetes.io/azure-file": "file.csi.azure.com",
    "kubernetes.io/cinder": "cinder.csi.openstack.org",
    "kubernetes.io/vsphere-volume": "csi.vsphere.vmware.com",
    "kubernetes.io/portworx-volume": "pxd.portworx.com",
}
"""The CSI driver that replaces each in-tree plugin."""
_TOPOLOGY_LABELS = (
    names.ZONE,
    names.REGION,
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
)


class VolumeRequirement(msgspec.Struct, frozen=True, gc=False):
    """What one PVC or inline disk requires of a node.

    ``problem`` tells why no node can use the volume, or is "". ``topologies`` are lists of terms,
    and one term of each list must match the node. ``driver`` is the CSI driver whose attach limit
    applies, or "" for none. ``handle`` identifies the volume, so that a shared one counts once.
    ``is_exclusive`` means that the PVC is ReadWriteOncePod. ``full_nodes`` have refused a volume of
    the driver for lack of slots, and do not have this one attached.
    """

    claim: str
    problem: str = ""
    topologies: tuple[tuple[NodeSelectorTerm, ...], ...] = ()
    driver: str = ""
    handle: str = ""
    is_exclusive: bool = False
    full_nodes: tuple[str, ...] = ()
    mount_pod: mounts.MountPod | None = None

    @property
    def may_fail_after_binding(self) -> bool:
        """Whether the pod may be unable to start on a node that kube-scheduler accepts."""
        return bool(self.full_nodes or self.mount_pod)


def get_volume_requirements(pod: Pod, view: View) -> tuple[VolumeRequirement, ...]:
    """Return the requirement of each claim, then of each inline disk that a CSI driver attaches."""
    needs = [
        _resolve_claim(pod, name, ephemeral, view)
        for name, ephemeral in _claims_by_name(pod).items()
    ]
    needs += [
        VolumeRequirement(volume.name, driver=migrated[0], handle=migrated[1])
        for volume in pod.spec.volumes
        if (migrated := _translate_in_tree(volume))
    ]
    return tuple(_with_full_nodes(need, view) for need in needs)


def _with_full_nodes(need: VolumeRequirement, view: View) -> VolumeRequirement:
    if not (refused := view.attachments_over_limit(need.driver)):
        return need
    nodes = sorted({attachment.spec.node_name for attachment in refused})
    full = tuple(node for node in nodes if not _is_attached(need, node, view))
    return msgspec.structs.replace(need, full_nodes=full)


def _is_attached(need: VolumeRequirement, node: str, view: View) -> bool:
    sources = (a.spec.source for a in view.attachments_on(node) if a.status.attached)
    found = (view.get(VOLUMES, source.persistent_volume_name or "") for source in sources)
    return (need.driver, need.handle) in map(_driver_and_handle, filter(None, found))


def list_mount_pods(
    needs: Iterable[VolumeRequirement], mounted: Container[Mount] = ()
) -> list[mounts.MountPod]:
    """Return the mount pods that these volumes add to a node that has ``mounted`` already."""
    pods = (need.mount_pod for need in needs)
    return [*dict.fromkeys(pod for pod in pods if pod and pod.mount not in mounted)]


def get_mounts(needs: Iterable[VolumeRequirement]) -> set[Mount]:
    return {need.mount_pod.mount for need in needs if need.mount_pod}


def add_mount_requests(
    requests: resources.Resources, needs: Iterable[VolumeRequirement], mounted: Container[Mount]
) -> resources.Resources:
    """Return a pod's requests together with those of ``list_mount_pods``."""
    added = [dict(pod.requests) for pod in list_mount_pods(needs, mounted)]
    return resources.add(requests, *added) if added else requests


def list_local_claims(pod: Pod, view: View) -> list[str]:
    """Name the pod's claims whose volumes exist only on certain hosts."""
    needs = get_volume_requirements(pod, view)
    return [need.claim for need in needs if any(map(selects_hosts, need.topologies))]


def selects_hosts(terms: Sequence[NodeSelectorTerm]) -> bool:
    """Return whether each of these alternatives lists its nodes by name."""
    return bool(terms) and all(
        any(
            req.key in {names.HOSTNAME, FIELD_NAME} and req.operator == IN
            for req in (*term.match_expressions, *term.match_fields)
        )
        for term in terms
    )


def get_claim_names(pod: Pod) -> tuple[str, ...]:
    """Return the pod's claim names; ephemeral ones are named ``<pod>-<volume>``."""
    return tuple(_claims_by_name(pod))


def _claims_by_name(pod: Pod) -> dict[str, str]:
    """Map each claim to its ephemeral volume's name, or "" for an ordinary claim."""
    claims: dict[str, str] = {}
    for volume in pod.spec.volumes:
        if volume.persistent_volume_claim is not None:
            claims.setdefault(volume.persistent_volume_claim.claim_name, "")
        elif volume.ephemeral is not None:
            claims[f"{pod.name}-{volume.name}"] = volume.name
    return claims


def get_attached_volumes(node: str, pods: Iterable[Pod], view: View) -> dict[str, set[str]]:
    """Return the handles attached to a node with these pods, by driver.

    An attachment that no pod uses is recorded as :func:`orphaned_handle`.
    """
    attached: dict[str, set[str]] = {}
    for pod in pods:
        if pod.spec.volumes:
            for need in get_volume_requirements(pod, view):
                if need.driver:
                    attached.setdefault(need.driver, set()).add(need.handle)
    for driver, handle in _attachments(node, view):
        handles = attached.setdefault(driver, set())
        if handle not in handles:
            handles.add(orphaned_handle(handle))
    return attached


def count_by_driver(needs: Iterable[VolumeRequirement]) -> dict[str, int]:
    """Count the volumes that these claims attach, by CSI driver; a shared volume counts once."""
    return Counter(driver for driver, _ in {(need.driver, need.handle) for need in needs} if driver)


def orphaned_handle(handle: str) -> str:
    """Return a distinct handle for an attached volume that no pod uses.

    kube-scheduler counts such a volume a second time if the incoming pod uses it.
    """
    return f"{handle} (orphaned)"


def _attachments(node: str, view: View) -> Iterator[tuple[str, str]]:
    for attachment in view.attachments_on(node):
        volume = view.get(VOLUMES, attachment.spec.source.persistent_volume_name or "")
        if volume is not None and volume.spec.csi is not None and attachment.spec.attacher:
            yield attachment.spec.attacher, _driver_and_handle(volume)[1]


def _resolve_claim(pod: Pod, name: str, ephemeral_volume: str, view: View) -> VolumeRequirement:
    claim = view.get(PVCS, name, pod.namespace)
    if claim is None:
        return VolumeRequirement(name, problem="claim not found")
    if claim.is_deleting:
        return VolumeRequirement(name, problem="the claim is being deleted")
    if ephemeral_volume and (problem := _check_ephemeral_owner(claim, pod, ephemeral_volume)):
        return VolumeRequirement(name, problem=problem)
    is_exclusive = READ_WRITE_ONCE_POD in claim.spec.access_modes
    need = _resolve_bound(claim, view) if claim.spec.volume_name else _resolve_unbound(claim, view)
    if ephemeral_volume and pod.node_name:
        recreated = _resolve_unbound(with_meta(claim, annotations={}), view)
        need = (
            need
            if recreated.problem
            else msgspec.structs.replace(need, topologies=recreated.topologies)
        )
    return msgspec.structs.replace(need, is_exclusive=is_exclusive)


def _check_ephemeral_owner(claim: PersistentVolumeClaim, pod: Pod, volume: str) -> str:
    """Return why an ephemeral volume's claim does not belong to the pod, or "".

    Kubernetes compares the pod's UID, so an earlier pod of the same name does not count.
    """
    controller = claim.metadata.controller
    if controller is None:
        owner = "has no controller"
    elif controller.uid == pod.uid:
        return ""
    else:
        owner = f"refers to {controller.kind} {controller.name} with uid {controller.uid}"
    return (
        f"spec.volumes[{volume}].ephemeral needs a claim owned by pod {pod.name} with uid "
        f"{pod.uid}, but its metadata.ownerReferences {owner}: delete the claim so that it is "
        "recreated, or rename the pod or the volume"
    )


def _resolve_bound(claim: PersistentVolumeClaim, view: View) -> VolumeRequirement:
    if not claim.is_bound:
        volume_name = claim.spec.volume_name
        return VolumeRequirement(claim.name, problem=f"not yet bound to volume {volume_name}")
    volume = view.get(VOLUMES, claim.spec.volume_name)
    if volume is None:
        return VolumeRequirement(
            claim.name, problem=f"volume {claim.spec.volume_name} does not exist"
        )
    affinity = volume.spec.node_affinity
    required = affinity.required if affinity is not None else None
    topologies = [] if required is None else [required.node_selector_terms]
    topologies += [(_in_term(key, *values),) for key, values in _zones(volume)]
    driver, handle = _driver_and_handle(volume)
    mount_pod = mounts.predict(view, driver, handle, volume.name, volume.spec.storage_class_name)
    return VolumeRequirement(
        claim.name, topologies=tuple(topologies), driver=driver, handle=handle, mount_pod=mount_pod
    )


def _zones(volume: PersistentVolume) -> Iterator[tuple[str, tuple[str, ...]]]:
    for key in _TOPOLOGY_LABELS:
        value = volume.metadata.labels.get(key)
        if value:
            yield names.normalize_label(key), tuple(value.split(ZONE_DELIMITER))


def _driver_and_handle(volume: PersistentVolume) -> tuple[str, str]:
    if volume.spec.csi is not None:
        return volume.spec.csi.driver, volume.spec.csi.volume_handle or volume.name
    zone = dict(_zones(volume)).get(names.ZONE, ())
    driver, handle = _translate_in_tree(volume.spec, *zone) or ("", "")
    return driver, handle or (driver and volume.name)


def _translate_in_tree(
    source: Volume | PersistentVolumeSpec, *zones: str
) -> tuple[str, str] | None:
    """Return the CSI driver and handle of an in-tree volume, as csi-translation-lib does.

    kube-scheduler counts only these five plugins against attach limits.
    """
    if (ebs := source.aws_elastic_block_store) is not None:
        plugin, handle = "aws-ebs", ebs.volume_id.rpartition("/")[2]  # Also aws://ZONE/ID.
    elif (gce := source.gce_persistent_disk) is not None:
        location = f"zones/{zones[0] if zones else 'UNSPECIFIED'}"
        if len(zones) > 1:
            location = f"regions/{zones[0].rpartition('-')[0]}"
        plugin, handle = "gce-pd", f"projects/UNSPECIFIED/{location}/disks/{gce.pd_name}"
    elif source.azure_disk is not None:
        plugin, handle = "azure-disk", source.azure_disk.disk_uri
    elif source.cinder is not None:
        plugin, handle = "cinder", source.cinder.volume_id
    elif source.portworx_volume is not None:
        plugin, handle = "portworx-volume", source.portworx_volume.volume_id
    else:
        return None
    return MIGRATED_DRIVERS[f"kubernetes.io/{plugin}"], handle


def _resolve_unbound(claim: PersistentVolumeClaim, view: View) -> VolumeRequirement:
    class_name = claim.spec.storage_class_name
    sc = default_class(view) if class_name is None else view.get(STORAGE_CLASSES, class_name)
    if sc is None:
        cause = (
            "there is no storage class set and no default"
            if not class_name
            else (f"storage class {class_name} does not exist")
        )
        return VolumeRequirement(claim.name, problem=f"unbound, and {cause}")
    if not sc.waits_for_consumer:
        return VolumeRequirement(
            claim.name, problem=f"unbound, and storage class {sc.name} uses Immediate binding"
        )
    if sc.provisioner == NO_PROVISIONER:
        return VolumeRequirement(
            claim.name, problem=f"unbound, and storage class {sc.name} has no provisioner"
        )
    driver = MIGRATED_DRIVERS.get(sc.provisioner, sc.provisioner)
    topologies = [
        terms for terms in (_allowed_topologies(sc), _selected_node_terms(claim)) if terms
    ]
    handle = f"{claim.namespace}/{claim.name}"
    mount_pod = mounts.predict(view, driver, handle, sc.name)
    return VolumeRequirement(
        claim.name, topologies=tuple(topologies), driver=driver, handle=handle, mount_pod=mount_pod
    )


def _selected_node_terms(claim: PersistentVolumeClaim) -> tuple[NodeSelectorTerm, ...]:
    """Pin to the node that kube-scheduler selected while the volume is being provisioned."""
    node = claim.metadata.annotations.get(names.SELECTED_NODE)
    if not node:
        return ()
    requirement = NodeSelectorRequirement(key=FIELD_NAME, operator="In", values=(node,))
    return (NodeSelectorTerm(match_fields=(requirement,)),)


def default_class(view: View) -> StorageClass | None:
    """Return the newest default class; ties go to the first by name."""
    defaults = [sc for sc in view.sorted(STORAGE_CLASSES) if sc.is_default]
    stamps = [sc.metadata.creation_timestamp for sc in defaults]
    newest = max((stamp for stamp in stamps if stamp is not None), default=None)
    return next(
        (sc for sc, created in zip(defaults, stamps, strict=True) if created == newest), None
    )


def _allowed_topologies(storage_class: StorageClass) -> tuple[NodeSelectorTerm, ...]:
    return tuple(
        NodeSelectorTerm(
            match_expressions=tuple(
                NodeSelectorRequirement(key=e.key, operator="In", values=e.values)
                for e in term.match_label_expressions
            )
        )
        for term in storage_class.allowed_topologies
    )


def _in_term(key: str, *values: str) -> NodeSelectorTerm:
    requirement = NodeSelectorRequirement(key=key, operator="In", values=values)
    return NodeSelectorTerm(match_expressions=(requirement,))
