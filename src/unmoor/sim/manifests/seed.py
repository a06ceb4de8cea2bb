"""Loads manifests or a dump into a simulated cluster.

An object with a UID came from another API server and is restored with its UID, timestamps, owners
and status, so that pods keep their nodes and owners. Other objects are created as by ``kubectl
apply``. A Node without a simulated Instance is labelled so that it gets a simulated kubelet.
Pods start as slowly as the dump shows, and those that are stuck stay so.
"""

import asyncio
from collections.abc import Iterator

import msgspec

from unmoor.errors import Failure
from unmoor.model import kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.core.pod import PodStatus
from unmoor.runtime.ports import ApiError
from unmoor.sim import pod_behavior
from unmoor.sim.apiserver import ApiServer
from unmoor.sim.apiserver.crd.controller import CRD_RESOURCE
from unmoor.sim.apiserver.options import RequestOptions
from unmoor.sim.apiserver.passive_kinds import SERVED_KINDS
from unmoor.sim.fixtures import manifest, settings_config_map
from unmoor.sim.manifests import reader
from unmoor.sim.manifests.reader import ManifestList
from unmoor.sim.node.kubelet import HOLLOW_LABEL

INFRASTRUCTURE_KINDS = (*reader.CREATED_FIRST, "Machine", "NodeClaim", "Node")
"""These are loaded before the workloads."""
CRD_KIND = CRD_RESOURCE.kind
FIELD_MANAGER = "unmoor-sim"
CONFLICT = 409
BATCH_SIZE = 100
USUAL_OWNER_KINDS = {"Machine": "Provisioner", "NodeClaim": "NodePool", "ReplicaSet": "Deployment"}


async def seed_cluster(
    server: ApiServer,
    objects: ManifestList,
    *,
    cluster: str,
    report: reader.ManifestReport | None = None,
) -> None:
    """Store all objects.

    Unless they include the settings ConfigMap, create one with the name ``cluster``, if any.
    Raises Failure for the first object that is rejected, with its source file from ``report``.
    """
    report = report or reader.ManifestReport()
    _check_owners_present(objects)
    instance_names = {ref.name for ref, _ in objects if ref.kind == kinds.INSTANCES.kind}
    restored = {ref: body for ref, body in objects if body["metadata"].get("uid")}
    pod_behavior.annotate(restored, server.store.wall())
    restored |= {r: _with_ready_containers(b) for r, b in restored.items() if r.kind == "Pod"}
    all_objects = [*missing_namespaces(objects), *((r, restored.get(r, b)) for r, b in objects)]
    for index, (ref, body) in enumerate(
        sorted(all_objects, key=lambda item: item[0].kind not in INFRASTRUCTURE_KINDS)
    ):
        if index % BATCH_SIZE == 0:
            await asyncio.sleep(0)  # Let a cancellation through.
        lacks_instance = ref.kind == kinds.NODES.kind and ref.name not in instance_names
        _store_object(server, ref, _label_hollow(body) if lacks_instance else body, report)
    data = {"aws.clusterName": cluster} if cluster else {}
    default_settings = settings_config_map(CONFIG_MAP_NAME, NAMESPACE, data)
    for ref, body in (manifest(kinds.NAMESPACES, NAMESPACE), default_settings):
        if not server.has(ref):
            _store_object(server, ref, body, report)


def make_provider_ref_optional(server: ApiServer) -> None:
    """Default a Provisioner's ``providerRef``, since the simulated cloud needs no node template."""
    if table := server.store.tables.get(kinds.PROVISIONERS.kind):
        table.defaulter = lambda body, _is_new: _default_provider_ref(body)


def _default_provider_ref(body: JSON) -> JSON:
    spec = body.get("spec", {})
    if not isinstance(spec, dict) or spec.keys() & {"provider", "providerRef"}:
        return body
    return {**body, "spec": {**spec, "providerRef": {"name": "default"}}}


def missing_namespaces(objects: ManifestList) -> Iterator[tuple[Ref, JSON]]:
    """Yield the Namespaces that the objects use but do not include."""
    present = {ref.name for ref, _ in objects if ref.kind == kinds.NAMESPACES.kind}
    for name in sorted({ref.namespace for ref, _ in objects if ref.namespace} - present):
        yield manifest(kinds.NAMESPACES, name)


def _store_object(server: ApiServer, ref: Ref, body: JSON, report: reader.ManifestReport) -> None:
    meta = body["metadata"]
    try:
        if meta.get("uid") and ref.kind != CRD_KIND:
            server.restore(ref, body)
            return
        meta = {name: value for name, value in meta.items() if name != "resourceVersion"}
        server.create(
            ref, {**body, "metadata": meta}, options=RequestOptions(manager=FIELD_MANAGER)
        )
    except ApiError as error:
        already_exists = error.code == CONFLICT and ref.kind in {"Namespace", CRD_KIND}
        if not already_exists:
            raise Failure(f"{report.describe(ref)} cannot be loaded: {error.message}") from None


def _with_ready_containers(pod: JSON) -> JSON:
    """Restore what ``unmoor dump`` omits of a ready pod's containers, which kubectl counts."""
    try:
        conditions = msgspec.convert(pod.get("status"), PodStatus).conditions
    except msgspec.ValidationError:
        return pod  # The objects of a dump have not been validated.
    if not any(c.type == "Ready" and c.status == "True" for c in conditions):
        return pod
    status = dict(pod["status"])
    for field in ("containerStatuses", "initContainerStatuses"):
        if containers := status.get(field):
            status[field] = [*map(_mark_ready, containers)]
    return pod | {"status": status}


def _mark_ready(container: JSON) -> JSON:
    state = container.get("state") or {"running": {}}
    defaults = {"ready": True, "started": True} if "running" in state else {}
    return {**defaults, **container, "state": state}


def _label_hollow(body: JSON) -> JSON:
    meta = body["metadata"]
    labels = {**(meta.get("labels") or {}), HOLLOW_LABEL: names.TRUE}
    return {**body, "metadata": {**meta, "labels": labels}}


def _check_owners_present(objects: ManifestList) -> None:
    """Reject a dump with missing owners, whose objects the garbage collector would delete."""
    uids = {body["metadata"].get("uid") for _, body in objects}
    served = SERVED_KINDS | reader.V1_KINDS
    missing: dict[str, str] = {}
    for ref, body in objects:
        owners = body["metadata"].get("ownerReferences") or ()
        if body["metadata"].get("uid"):
            for owner in owners:
                kind = owner.get("kind")
                if kind in served and owner.get("uid") not in uids:
                    missing.setdefault(
                        kind, f"{ref} is owned by {kind.lower()}/{owner.get('name')}"
                    )
    if missing:
        # A missing owner may have an owner too, which the input cannot show, so also suggest the
        # kind that usually owns it.
        needed_kinds = dict.fromkeys(
            kind
            for owner_kind in missing
            for kind in (owner_kind, USUAL_OWNER_KINDS.get(owner_kind))
            if kind
        )
        plurals = ",".join(served[kind].plural for kind in needed_kinds)
        raise Failure(
            f"{', '.join(missing.values())}, which {'is' if len(missing) == 1 else 'are'} not in "
            f"the input: include these kinds with `kubectl get {plurals} -A -o json`"
        )
