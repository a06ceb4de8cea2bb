"""Builders for manifests, as plain JSON that a real API server accepts."""

from typing import Any

from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import Resource
from unmoor.sim.node.kubelet import HOLLOW_LABEL

Manifest = tuple[Ref, JSON]
CSI_DRIVER = f"block.{names.SIM_GROUP}"
NODE_CLASS_REF = {"group": names.AWS_GROUP, "kind": kinds.NODE_CLASSES.kind, "name": "default"}


def manifest(
    resource: Resource[Any], name: str, spec: JSON | None = None, namespace: str = "", **meta: Any
) -> Manifest:
    """Build an object of any kind; ``meta`` adds metadata fields, omitting empty ones."""
    metadata: JSON = {"name": name, **{key: value for key, value in meta.items() if value}}
    if namespace:
        metadata["namespace"] = namespace
    body: JSON = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata}
    if spec is not None:
        body["spec"] = spec
    return resource.ref(name, namespace), body


def node_class(cluster: str) -> Manifest:
    """Build the EC2NodeClass that ``NODE_CLASS_REF`` names."""
    discovery = [{"tags": {"karpenter.sh/discovery": cluster}}]
    spec = {
        "role": "node",
        "amiSelectorTerms": [{"alias": "al2023@latest"}],
        "subnetSelectorTerms": discovery,
        "securityGroupSelectorTerms": discovery,
    }
    return manifest(kinds.NODE_CLASSES, NODE_CLASS_REF["name"], spec)


def provisioner(name: str, *, annotations: dict[str, str] | None = None, **spec: Any) -> Manifest:
    """Build a Provisioner; ``spec`` uses API field names."""
    body = {"providerRef": {"name": "default"}, **spec}
    return manifest(kinds.PROVISIONERS, name, body, annotations=annotations)


def machine(name: str, node_pool: str, *, cluster: str, types: tuple[str, ...]) -> Manifest:
    """Build a Machine; an empty ``cluster`` omits the managed-by annotation."""
    spec = {
        "requirements": [
            {"key": names.INSTANCE_TYPE, "operator": "In", "values": list(types)},
            {"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.ON_DEMAND]},
        ],
        "resources": {"requests": {"cpu": "500m", "memory": "256Mi"}},
        "machineTemplateRef": {"name": "default"},
    }
    return manifest(
        kinds.MACHINES,
        name,
        spec,
        labels={names.PROVISIONER_NAME: node_pool},
        annotations={names.MANAGED_BY: cluster} if cluster else {},
    )


def hollow_node(name: str) -> Manifest:
    """Build a ready Node that belongs to no pool, and gets a simulated kubelet."""
    ref, body = manifest(
        kinds.NODES, name, {}, labels={HOLLOW_LABEL: names.TRUE, names.HOSTNAME: name}
    )
    room = {"cpu": "16", "memory": "64Gi", "pods": "110"}
    ready = {"type": "Ready", "status": "True"}
    return ref, {**body, "status": {"capacity": room, "allocatable": room, "conditions": [ready]}}


def pod_spec(**overrides: Any) -> JSON:
    """Build a small pod spec; ``overrides`` uses API field names."""
    container = {
        "name": "main",
        "image": "registry.example/app:1",
        "resources": {"requests": {"cpu": "200m", "memory": "128Mi"}},
    }
    return {"containers": [container], "terminationGracePeriodSeconds": 10, **overrides}


def pod_template(app: str, annotations: dict[str, str], **overrides: Any) -> JSON:
    meta = {"labels": {"app": app}, "annotations": annotations}
    spec = pod_spec(**overrides)
    if "containers" not in overrides:  # A failed pull holds every workload with that image.
        spec["containers"][0]["image"] = f"registry.example/{app}:1"
    return {"metadata": meta, "spec": spec}


def workload(resource: Resource[Any], app: str, namespace: str, pod: JSON, **spec: Any) -> Manifest:
    """Build a Deployment, StatefulSet or DaemonSet."""
    selector = {"matchLabels": {"app": app}}
    return manifest(resource, app, {"selector": selector, "template": pod, **spec}, namespace)


def job(name: str, namespace: str, pod: JSON, completions: int) -> Manifest:
    template = {**pod, "spec": {**pod["spec"], "restartPolicy": "Never"}}
    spec = {"template": template, "completions": completions, "parallelism": min(completions, 2)}
    return manifest(kinds.JOBS, name, spec, namespace)


def pdb(name: str, namespace: str, app: str, **spec: Any) -> Manifest:
    selector = {"matchLabels": {"app": app}}
    return manifest(kinds.PDBS, name, {"selector": selector, **spec}, namespace)


def bare_pod(app: str, namespace: str, spec: JSON, **meta: Any) -> Manifest:
    return manifest(kinds.PODS, app, spec, namespace, labels={"app": app}, **meta)


def settings_config_map(name: str, namespace: str, data: dict[str, str]) -> Manifest:
    ref, body = manifest(kinds.CONFIG_MAPS, name, namespace=namespace)
    return ref, {**body, "data": data}


def storage_class(name: str = "block", *, is_zonal: bool = False) -> Manifest:
    """Build a CSI StorageClass: zonal (WaitForFirstConsumer) or reachable from any zone."""
    ref, body = manifest(kinds.STORAGE_CLASSES, name)
    mode = "WaitForFirstConsumer" if is_zonal else "Immediate"
    return ref, {**body, "provisioner": CSI_DRIVER, "volumeBindingMode": mode}


def stateful_set(
    app: str, namespace: str, replicas: int, pod: JSON | None = None, class_name: str = "block"
) -> Manifest:
    """Build a Parallel StatefulSet whose pods each have a ReadWriteOnce volume ``data``."""
    claim = {
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": class_name,
        "resources": {"requests": {"storage": "1Gi"}},
    }
    return workload(
        kinds.STATEFUL_SETS,
        app,
        namespace,
        pod or pod_template(app, {}),
        replicas=replicas,
        serviceName=app,
        podManagementPolicy="Parallel",
        volumeClaimTemplates=[{"metadata": {"name": "data"}, "spec": claim}],
    )
