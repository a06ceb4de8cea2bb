"""Manifests for scenarios, as plain JSON that a real API server accepts.

Names are fixed, so a scenario is the same in virtual and in real time.
"""

from typing import Any

from tests.support.builders import pod_manifest
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON, Ref

CLUSTER = "rehearsal"
"""The cluster name in every scenario."""
DRIVER = "csi.scenario.unmoor.dev"
"""A CSI driver that does not exist; scenarios attach and detach on its behalf."""
HOLD_FINALIZER = "scenario.unmoor.dev/hold"
"""A third-party finalizer."""
POOL_LABEL = "scenario.unmoor.dev/name"
"""Keeps a scenario's pods on that scenario's nodes."""


def provisioner(
    name: str, *, annotations: dict[str, str] | None = None, **spec: Any
) -> tuple[Ref, JSON]:
    """Build a Provisioner; ``spec`` uses API field names."""
    body = {"providerRef": {"name": "default"}, **spec}
    return _object(kinds.PROVISIONERS, name, annotations=annotations, spec=body)


def machine(
    name: str,
    *,
    node_pool: str,
    pool: str = "",
    annotations: dict[str, str] | None = None,
    types: tuple[str, ...] = ("m5.large",),
    **spec: Any,
) -> tuple[Ref, JSON]:
    """Build a managed on-demand Machine of one of ``types``."""
    body = {
        "requirements": [
            {"key": names.INSTANCE_TYPE, "operator": "In", "values": list(types)},
            {"key": names.CAPACITY_TYPE, "operator": "In", "values": ["on-demand"]},
        ],
        "resources": {"requests": {"cpu": "500m", "memory": "256Mi"}},
        "machineTemplateRef": {"name": "default"},
        **spec,
    }
    labels = {names.PROVISIONER_NAME: node_pool, **({POOL_LABEL: pool} if pool else {})}
    return _object(
        kinds.MACHINES,
        name,
        labels=labels,
        annotations={names.MANAGED_BY: CLUSTER, **(annotations or {})},
        spec=body,
    )


def pod_template(pool: str, app: str, **spec: Any) -> JSON:
    """A small pod that runs only on the nodes of its scenario."""
    annotations = spec.pop("annotations", {})
    return {
        "metadata": {"labels": {"app": app}, "annotations": annotations},
        "spec": {
            "containers": [
                {
                    "name": "main",
                    "image": "registry.example/app:1",
                    "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}},
                }
            ],
            "nodeSelector": {POOL_LABEL: pool},
            "terminationGracePeriodSeconds": 2,
            **spec,
        },
    }


def deployment(name: str, *, namespace: str, replicas: int, **pod: Any) -> tuple[Ref, JSON]:
    """A Deployment in the namespace of its scenario; ``pod`` extends the pod's spec."""
    return _object(
        kinds.DEPLOYMENTS,
        name,
        namespace=namespace,
        spec={
            "replicas": replicas,
            "selector": {"matchLabels": {"app": name}},
            "template": pod_template(namespace, name, **pod),
        },
    )


def daemon_set(name: str, *, namespace: str) -> tuple[Ref, JSON]:
    """A DaemonSet on the nodes of its scenario."""
    return _object(
        kinds.DAEMON_SETS,
        name,
        namespace=namespace,
        spec={
            "selector": {"matchLabels": {"app": name}},
            "template": pod_template(namespace, name),
        },
    )


def stateful_set(name: str, *, namespace: str, replicas: int, **pod: Any) -> tuple[Ref, JSON]:
    """A StatefulSet without volumes."""
    return _object(
        kinds.STATEFUL_SETS,
        name,
        namespace=namespace,
        spec={
            "replicas": replicas,
            "serviceName": name,
            "selector": {"matchLabels": {"app": name}},
            "template": pod_template(namespace, name, **pod),
        },
    )


def pdb(name: str, *, namespace: str, app: str, **spec: Any) -> tuple[Ref, JSON]:
    """A PodDisruptionBudget over one application."""
    return _object(
        kinds.PDBS,
        name,
        namespace=namespace,
        spec={"selector": {"matchLabels": {"app": app}}, **spec},
    )


def pod(
    name: str,
    *,
    namespace: str,
    annotations: dict[str, str] | None = None,
    finalizers: tuple[str, ...] = (),
    owners: tuple[JSON, ...] = (),
    **spec: Any,
) -> tuple[Ref, JSON]:
    """A pod without a controller."""
    meta = {"namespace": namespace, "labels": {"app": name}, "annotations": annotations}
    meta |= {"finalizers": list(finalizers), "ownerReferences": list(owners)}
    meta = {key: value for key, value in meta.items() if value}
    body = pod_manifest(name, meta, **pod_template(namespace, name, **spec)["spec"])
    return kinds.PODS.ref(name, namespace), body


def claimed_volume(name: str, *, namespace: str, node: str) -> tuple[tuple[Ref, JSON], ...]:
    """Build a ReadWriteOnce volume, its claim and its attachment to a node."""
    size, modes = {"storage": "1Gi"}, ["ReadWriteOnce"]
    driver = {"driver": DRIVER, "volumeHandle": name}
    claim = {"volumeName": name, "storageClassName": "", "accessModes": modes}
    return (
        _object(
            kinds.VOLUMES,
            name,
            spec={"capacity": size, "accessModes": modes, "csi": driver},
        ),
        _object(
            kinds.PVCS,
            name,
            namespace=namespace,
            spec={**claim, "resources": {"requests": size}},
        ),
        _object(
            kinds.ATTACHMENTS,
            name,
            spec={
                "attacher": DRIVER,
                "nodeName": node,
                "source": {"persistentVolumeName": name},
            },
        ),
    )


def namespace(name: str) -> tuple[Ref, JSON]:
    """A Namespace."""
    return _object(kinds.NAMESPACES, name)


def settings(namespace: str, **data: str) -> tuple[Ref, JSON]:
    """Build the settings ConfigMap. Write "__" for "." in keys."""
    ref, body = _object(kinds.CONFIG_MAPS, "karpenter-global-settings", namespace=namespace)
    body["data"] = {"aws.clusterName": CLUSTER} | {k.replace("__", "."): v for k, v in data.items()}
    return ref, body


def _object(
    resource: kinds.Resource[Any],
    name: str,
    *,
    namespace: str = "",
    labels: dict[str, str] | None = None,
    annotations: dict[str, str] | None = None,
    spec: JSON | None = None,
) -> tuple[Ref, JSON]:
    metadata: JSON = {"name": name}
    if namespace:
        metadata["namespace"] = namespace
    if labels:
        metadata["labels"] = labels
    if annotations:
        metadata["annotations"] = annotations
    body: JSON = {
        "apiVersion": resource.api_version,
        "kind": resource.kind,
        "metadata": metadata,
    }
    if spec is not None:
        body["spec"] = spec
    return resource.ref(name, namespace), body
