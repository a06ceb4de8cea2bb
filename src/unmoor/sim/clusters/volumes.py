"""StorageClasses, PersistentVolumeClaims and volumes of a generated cluster.

A PVC is bound to a zonal volume if its pod runs. PVCs of the ``VOLUME_BOUND`` feature are bound
even if the pod is pending.
"""

from collections.abc import Iterator

from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.sim.clusters import objects
from unmoor.sim.clusters.nodes import DRIVER
from unmoor.sim.clusters.profile import ClusterFeature
from unmoor.sim.clusters.workloads import AppVolume, GeneratedApp, GenerationContext, Mutator
from unmoor.sim.fixtures import Manifest

STANDARD = "standard"
IMMEDIATE = "immediate"
ZONAL = "zonal"
"""A StorageClass restricted to the first two zones."""
VOLUME_SIZE_GIB = 8


def _add_volume(app: GeneratedApp, feature: ClusterFeature, storage_class: str) -> None:
    volume = AppVolume(f"data-{len(app.volumes)}", feature, storage_class)
    app.volumes = (*app.volumes, volume)
    if feature is ClusterFeature.VOLUME_EPHEMERAL:
        template = {"metadata": {"labels": {"app": app.name}}, "spec": _claim_spec(volume)}
        source = {"ephemeral": {"volumeClaimTemplate": template}}
        app.spec.setdefault("volumes", []).append({"name": volume.name, **source})
    mounts = app.main_container.setdefault("volumeMounts", [])
    mounts.append({"name": volume.name, "mountPath": f"/{volume.name}"})


def add_bound_volume(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    del variant, ctx
    _add_volume(app, ClusterFeature.VOLUME_BOUND, STANDARD)


def add_immediate_volume(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Add an Immediate claim that was never provisioned."""
    del variant, ctx
    _add_volume(app, ClusterFeature.VOLUME_IMMEDIATE, IMMEDIATE)


def add_waiting_volume(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Add a WaitForFirstConsumer claim; one variant is restricted to some zones."""
    del ctx
    _add_volume(app, ClusterFeature.VOLUME_WAITING, (ZONAL, STANDARD)[variant % 2])


def add_ephemeral_volume(app: GeneratedApp, variant: int, ctx: GenerationContext) -> None:
    """Add a generic ephemeral volume; one variant is restricted to some zones."""
    del ctx
    _add_volume(app, ClusterFeature.VOLUME_EPHEMERAL, (STANDARD, ZONAL)[variant % 2])


VOLUME_MUTATORS: dict[ClusterFeature, Mutator] = {
    ClusterFeature.VOLUME_BOUND: add_bound_volume,
    ClusterFeature.VOLUME_IMMEDIATE: add_immediate_volume,
    ClusterFeature.VOLUME_WAITING: add_waiting_volume,
    ClusterFeature.VOLUME_EPHEMERAL: add_ephemeral_volume,
}


def allowed_zones(app: GeneratedApp, ordinal: int, zones: tuple[str, ...]) -> tuple[str, ...]:
    """Return the zones from which all of a pod's volumes are reachable."""
    allowed = zones
    for volume in app.volumes:
        if volume.feature is ClusterFeature.VOLUME_BOUND:
            home_zone = bound_volume_zone(app, ordinal, zones)
            allowed = tuple(zone for zone in allowed if zone == home_zone)
        elif volume.storage_class == ZONAL:
            allowed = tuple(zone for zone in allowed if zone in _zonal_class_zones(zones))
    return allowed


def bound_volume_zone(app: GeneratedApp, ordinal: int, zones: tuple[str, ...]) -> str:
    """Return the zone of a pod's pre-bound volumes. An app's pods take the zones in turn."""
    return zones[(app.index + ordinal) % len(zones)]


def _zonal_class_zones(zones: tuple[str, ...]) -> tuple[str, ...]:
    return zones[:2]


# Objects.


def build_storage_classes(zones: tuple[str, ...]) -> Iterator[Manifest]:
    """Yield the StorageClasses; the first is the default."""
    for name, mode in (
        (STANDARD, "WaitForFirstConsumer"),
        (IMMEDIATE, "Immediate"),
        (ZONAL, "WaitForFirstConsumer"),
    ):
        is_default = {names.DEFAULT_STORAGE_CLASS: names.TRUE} if name == STANDARD else {}
        ref, body = objects.stored_object(kinds.STORAGE_CLASSES, name, annotations=is_default)
        body |= {"provisioner": DRIVER, "volumeBindingMode": mode, "reclaimPolicy": "Delete"}
        if name == ZONAL:
            term = {"key": names.ZONE, "values": list(_zonal_class_zones(zones))}
            body["allowedTopologies"] = [{"matchLabelExpressions": [term]}]
        yield ref, body


def claim_name(volume: AppVolume, pod: str) -> str:
    """Return the name that the StatefulSet or ephemeral volume controller gives the claim."""
    parts = (
        (pod, volume.name)
        if volume.feature is ClusterFeature.VOLUME_EPHEMERAL
        else (volume.name, pod)
    )
    return "-".join(parts)


def pod_volumes(app: GeneratedApp, pod: str) -> list[JSON]:
    claim_volumes = [
        {"name": volume.name, "persistentVolumeClaim": {"claimName": claim_name(volume, pod)}}
        for volume in app.volumes
        if volume.feature is not ClusterFeature.VOLUME_EPHEMERAL
    ]
    return [*app.spec.get("volumes", ()), *claim_volumes]


def claim_templates(app: GeneratedApp) -> list[JSON]:
    return [
        {"metadata": {"name": volume.name}, "spec": _claim_spec(volume)}
        for volume in app.volumes
        if volume.feature is not ClusterFeature.VOLUME_EPHEMERAL
    ]


def _claim_spec(volume: AppVolume) -> JSON:
    return {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": volume.storage_class,
        "resources": {"requests": {"storage": f"{VOLUME_SIZE_GIB}Gi"}},
    }


def build_claims(app: GeneratedApp, pod: JSON, zone: str, home_zone: str) -> Iterator[Manifest]:
    """Yield a pod's claims and their volumes.

    ``zone`` is "" for a pending pod. VOLUME_BOUND claims are always bound in ``home_zone``.
    """
    for volume in app.volumes:
        volume_zone = home_zone if volume.feature is ClusterFeature.VOLUME_BOUND else zone
        name = claim_name(volume, pod["metadata"]["name"])
        meta: JSON = {"labels": {"app": app.name}}
        if volume.feature is ClusterFeature.VOLUME_EPHEMERAL:
            meta |= {"ownerReferences": [objects.owner_reference(pod)]}
        spec = _claim_spec(volume)
        if not volume_zone:
            ref, body = objects.stored_object(kinds.PVCS, name, spec, app.namespace, **meta)
            yield ref, {**body, "status": {"phase": "Pending"}}
            continue
        volume_name = f"pv-{objects.stable_uid(kinds.PVCS, name, app.namespace)}"
        spec["volumeName"] = volume_name
        meta |= {"annotations": {names.BIND_COMPLETED: "yes"}}
        ref, body = objects.stored_object(kinds.PVCS, name, spec, app.namespace, **meta)
        capacity = {"storage": f"{VOLUME_SIZE_GIB}Gi"}
        yield _build_volume(volume_name, body, volume_zone)
        status = {"phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": capacity}
        yield ref, {**body, "status": status}


def _build_volume(name: str, claim: JSON, zone: str) -> Manifest:
    term = {"matchExpressions": [objects.expression(names.ZONE, "In", zone)]}
    meta = claim["metadata"]
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": f"{VOLUME_SIZE_GIB}Gi"},
        "claimRef": {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "name": meta["name"],
            "namespace": meta["namespace"],
            "uid": meta["uid"],
        },
        "csi": {"driver": DRIVER, "volumeHandle": f"vol-{meta['uid']}"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        "persistentVolumeReclaimPolicy": "Delete",
        "storageClassName": claim["spec"]["storageClassName"],
    }
    ref, body = objects.stored_object(kinds.VOLUMES, name, spec)
    return ref, {**body, "status": {"phase": "Bound"}}
