"""Test environments with pending pods.

The instance types are those of the scheduling tests. The pools reference a cloud-neutral
template, so that no default requirements are added.
"""

from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from tests.support import builders, pool_kinds
from tests.support.engine.states import TYPES, instance_type
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import MACHINE, PROVISIONING
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType, Offering, OfferingName
from unmoor.model.core.meta import Object
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.karpenter.provisioner import Provisioner
from unmoor.model.karpenter.v1alpha5 import read_pool
from unmoor.model.moment import rfc3339
from unmoor.model.requirement import NodeSelectorRequirement
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.steps.effects import Create

UNSCHEDULABLE = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
ANTI_AFFINITY = {
    "podAntiAffinity": {
        "requiredDuringSchedulingIgnoredDuringExecution": [
            {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
        ]
    }
}
"""Hostname anti-affinity between app=web pods."""
SINGLE = instance_type("single-pod-instance-type", pods=1)


def pending_pod(name: str = "web-1", *, cpu: str = "1", **fields: Any) -> Pod:
    """An unschedulable ReplicaSet pod. ``fields``: annotations, labels, on, spec, status."""
    on = fields.pop("on", "")
    meta = {
        "namespace": "shop",
        "uid": f"uid-{name}",
        "resourceVersion": "1",
        "creationTimestamp": builders.LONG_AGO,
        "labels": fields.pop("labels", {"app": "web"}),
        "annotations": fields.pop("annotations", {}),
        "ownerReferences": fields.pop("owners", [builders.REPLICA_SET]),
    }
    container = {"name": "main", "resources": {"requests": {"cpu": cpu} if cpu else {}}}
    spec = {"containers": [container], **fields.pop("spec", {})}
    status = {"phase": "Running"} if on else {"phase": "Pending", "conditions": [UNSCHEDULABLE]}
    status |= fields.pop("status", {})
    assert not fields, f"put {sorted(fields)} into spec"
    body = builders.pod_manifest(name, meta, on=on, status=status, **spec)
    return msgspec.convert(body, Pod, strict=False)


def provisioner(name: str = "default", **fields: Any) -> NodePool:
    """An unconstrained provisioner. ``fields``: deleted, used, or spec fields in API form."""
    deleted = fields.pop("deleted", False)
    body = {
        "metadata": {
            "name": name,
            "uid": f"uid-provisioner-{name}",
            "resourceVersion": "1",
            **({"deletionTimestamp": rfc3339(builders.NOW)} if deleted else {}),
        },
        "status": {"resources": fields.pop("used", {})},
        "spec": {"providerRef": {"name": "default", "kind": "ScenarioTemplate"}, **fields},
    }
    return read_pool(msgspec.convert(body, Provisioner, strict=False))


def node_pool(name: str = "default", **fields: Any) -> NodePool:
    """The NodePool that has the same spec as ``provisioner(name, **fields)``, and no budgets."""
    return pool_kinds.to_node_pool(provisioner(name, **fields))


def pending_env(
    *objects: Object, types: tuple[InstanceType, ...] = TYPES, **fields: Any
) -> FakeEnvironment:
    """An environment with these objects, and the ``default`` NodePool if they have none."""
    has_node_pool = any(isinstance(obj, NodePool) for obj in objects)
    env = FakeEnvironment(*objects, *(() if has_node_pool else (node_pool(),)), **fields)
    env.types = types
    return env


def provisioned_env(
    *objects: Object, types: tuple[InstanceType, ...] = TYPES, **fields: Any
) -> FakeEnvironment:
    """Like ``pending_env``, after one provisioning batch."""
    env = pending_env(*objects, types=types, **fields)
    env.run(PROVISIONING, for_s=2)
    return env


def launch_node_claims(env: FakeEnvironment) -> None:
    """Launch an instance for every NodeClaim."""
    env.run(MACHINE, for_s=3)


def list_node_claims(env: FakeEnvironment) -> list[NodeClaim]:
    """All NodeClaims, sorted by name."""
    node_claims = (env.view.node_claim(name) for name in env.names("NodeClaim"))
    return [node_claim for node_claim in node_claims if node_claim is not None]


def only_node_claim(env: FakeEnvironment) -> NodeClaim:
    """The only NodeClaim that was created."""
    [effect] = env.effects_by_type(Create)
    node_claim = env.view.node_claim(effect.ref.name)
    assert node_claim is not None
    return node_claim


def requirements_by_key(node_claim: NodeClaim) -> Mapping[str, NodeSelectorRequirement]:
    """A NodeClaim's requirements by label."""
    return {requirement.key: requirement for requirement in node_claim.spec.requirements}


def mark_unavailable(
    env: FakeEnvironment, offered_type: InstanceType, offerings: Iterable[Offering]
) -> None:
    """Record insufficient capacity for these offerings."""
    for offering in offerings:
        name = str(OfferingName(offered_type.name, offering.zone, offering.capacity_type))
        env.view._observations[QueryKind.UNAVAILABLE_OFFERING][name] = Observation(env.moment, 1)


def unschedulable_pods(env: FakeEnvironment) -> list[str]:
    """The names of the pods that got a FailedScheduling event."""
    return [event.regarding.name for event in env.events("FailedScheduling")]
