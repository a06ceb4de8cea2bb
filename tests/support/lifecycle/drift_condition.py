"""Shared setup for the tests of the Drifted condition."""

from typing import Any

import msgspec

from tests.support import pool_kinds
from tests.support.builders import condition, instance, node, node_claim, replace_fields
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.node_class import SELECTION, template
from tests.support.lifecycle.pending_pods import node_pool
from tests.support.lifecycle.reconcilers import CONDITIONS, NODE_TEMPLATE
from tests.support.lifecycle.scenarios import get_node, get_node_claim
from unmoor.model import names
from unmoor.model.cloudprovider.types import CloudInstance
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import Condition, Object
from unmoor.model.karpenter.discovery import Selection
from unmoor.model.karpenter.ec2 import AMI
from unmoor.model.karpenter.hash import node_pool_hash
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_INITIALIZED, CLAIM_LAUNCHED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.state.snapshot import View
from unmoor.policy.drift.static import build_hash_annotations

INITIALIZED = (condition(CLAIM_LAUNCHED), condition(CLAIM_INITIALIZED))
DRIFTED = condition(CLAIM_DRIFTED)
DISRUPTION_ANNOTATION = names.VOLUNTARY_DISRUPTION
LABELS = {
    names.OS: "linux",
    names.ARCH: "amd64",
    names.CAPACITY_TYPE: "on-demand",
    names.INSTANCE_TYPE: "5",
}
AS_LAUNCHED = msgspec.structs.replace(
    instance(), image="ami-2", subnet="subnet-a", security_groups=("sg-1",)
)


def hashed_node_pool(**spec: Any) -> NodePool:
    """A pool of the test's kind with its hash annotation, which references the NodeClass."""
    built = node_pool("default", **{"providerRef": {"name": "default"}} | spec)
    base = pool_kinds.convert(built, pool_kinds.choose_api([built]))
    meta = msgspec.structs.replace(
        base.metadata, annotations={base.terms.pool_hash: node_pool_hash(base)}
    )
    return replace_fields(base, metadata=meta)


def make_env(
    *others: Object,
    now: NodePool | None = None,
    cloud: CloudInstance = AS_LAUNCHED,
    selection: Selection | None = SELECTION,
    gate: bool | None = None,
    **overrides: Any,
) -> FakeEnvironment:
    """A NodeClaim launched from the pool ``before``, its node, and the current pool.

    ``overrides`` also accepts ``node_labels`` and ``node_annotations``.
    """
    hashes = build_hash_annotations(
        View.from_objects(template()), overrides.pop("before", hashed_node_pool())
    )
    node_labels = LABELS | overrides.pop("node_labels", {})
    node_annotations = overrides.pop("node_annotations", {})
    overrides.setdefault("conditions", INITIALIZED)
    annotations = {names.LAUNCH_ATTEMPT: "1"} | hashes | overrides.pop("annotations", {})
    launched = node_claim(annotations=annotations, **{"labels": LABELS} | overrides)
    ready_node = node(labels=node_labels, annotations=node_annotations)
    settings = Settings(drift_enabled=gate)
    objects = [template(), now or hashed_node_pool(), launched, ready_node, *others]
    env = FakeEnvironment(*objects, instances=[cloud], settings=settings)
    env.selection = selection
    return env


def drift_condition(env: FakeEnvironment) -> Condition | None:
    env.settle(NODE_TEMPLATE, CONDITIONS)
    return get_node_claim(env).condition(CLAIM_DRIFTED)


def drift_reason(env: FakeEnvironment) -> tuple[str, str]:
    current = drift_condition(env)
    return ("", "") if current is None else (current.reason, current.message)


def node_annotation(env: FakeEnvironment) -> str | None:
    return get_node(env).metadata.annotations.get(DISRUPTION_ANNOTATION)


def selection_with_image(name: str, **fields: Any) -> Selection:
    return msgspec.structs.replace(SELECTION, images=(AMI(id=name), *SELECTION.images), **fields)
