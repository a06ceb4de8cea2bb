"""Shared setup for the drift documented examples tests."""

from collections.abc import Mapping
from typing import Any

import msgspec
import yaml

from tests.support import builders
from tests.support.builders import IDENTITY, condition, instance, moment
from tests.support.policy.drift_examples import ACCOUNT, LABELS, SPECS
from unmoor.cloud.simulated.account import discover_resources
from unmoor.model import names
from unmoor.model.cloudprovider.types import CloudInstance
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.karpenter.discovery import Selection, get_selectors
from unmoor.model.karpenter.drift_fields import NODE_TEMPLATE, PROVISIONER
from unmoor.model.karpenter.hash import node_pool_hash
from unmoor.model.karpenter.node_claim import CLAIM_LAUNCHED, NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.karpenter.node_pool import validate as validate_node_pool
from unmoor.model.karpenter.node_template import AWSNodeTemplate, validate
from unmoor.model.karpenter.provisioner import Provisioner
from unmoor.model.karpenter.v1alpha5 import read_pool
from unmoor.model.kinds import to_core
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.drift.detection import DriftResult, detect_drift
from unmoor.policy.drift.static import build_hash_annotations

type FieldValues = Mapping[tuple[str, str], str]
"""The YAML value by kind and field, or "" if it is unset."""
ZONES = ("z1", "z2")

LAUNCH_TEMPLATE = {"subnetSelector": {"team": "shop"}}
"""A template that names a launch template sets few other fields."""


class PoolObjects(msgspec.Struct, frozen=True):
    """A provisioner and its node templates at one point in time."""

    node_pool: NodePool
    templates: tuple[AWSNodeTemplate, ...]


def build_objects(values: FieldValues) -> PoolObjects:
    """Return the provisioner and node templates with these field values."""
    specs = {kind: dict(spec) for kind, spec in SPECS.items()}
    if (NODE_TEMPLATE, "launchTemplate") in values:
        specs[NODE_TEMPLATE] = dict(LAUNCH_TEMPLATE)
    if (PROVISIONER, "provider") in values:
        specs[PROVISIONER] = {}  # mutually exclusive
    for (kind, field), value in values.items():
        if value:
            specs[kind][field] = yaml.safe_load(value)
    templates = tuple(
        msgspec.convert(
            {"metadata": {"name": name, "uid": name}, "spec": specs[NODE_TEMPLATE]},
            AWSNodeTemplate,
        )
        for name in ("default", "its-equal")
    )
    body = {"metadata": {"name": "default", "uid": "p"}, "spec": specs[PROVISIONER]}
    bare = read_pool(msgspec.convert(body, Provisioner))
    meta = ObjectMeta(
        name="default", uid="p", annotations={names.PROVISIONER_HASH: node_pool_hash(bare)}
    )
    hashed = msgspec.structs.replace(bare, metadata=meta)
    assert validate_node_pool(hashed) == ()
    assert validate(templates[0]) == ()
    return PoolObjects(hashed, templates)


def resolve_selectors(template: AWSNodeTemplate, image: str = "") -> Selection:
    account = ACCOUNT | {"images": f"{ACCOUNT['images']}\n{image}"}
    return discover_resources(account, get_selectors(to_core(template)), ZONES)


def launch_node_claim(objects: PoolObjects) -> tuple[NodeClaim, CloudInstance]:
    """Return a machine launched from these objects, and its instance."""
    annotations = build_hash_annotations(
        View.from_objects(objects.node_pool, *objects.templates), objects.node_pool
    )
    node_claim = builders.machine(
        annotations=annotations, labels=dict(LABELS), conditions=(condition(CLAIM_LAUNCHED),)
    )
    selection = resolve_selectors(objects.templates[0])
    as_launched = msgspec.structs.replace(
        instance(),
        image=selection.images[0].id if selection.images else "",
        subnet=selection.subnets[0].id,
        security_groups=tuple(group.id for group in selection.security_groups),
    )
    return node_claim, as_launched


def detect(
    before: FieldValues, now: FieldValues, image: str = "", on_node: Mapping[str, str] = {}
) -> DriftResult:
    """Detect drift between two versions of the fields. ``image`` is a newly published one."""
    node_claim, as_launched = launch_node_claim(build_objects(before))
    current = build_objects(now)
    observations: dict[tuple[QueryKind, str], Observation[Any]] = {
        (QueryKind.INSTANCE, node_claim.provider_id): Observation(moment(), as_launched)
    }
    for template in current.templates:
        observation = Observation(moment(), resolve_selectors(template, image))
        observations[QueryKind.SELECTION, get_selectors(to_core(template)).subject] = observation
    node = builders.node(labels={**LABELS, **on_node})
    objects = (current.node_pool, *current.templates, node_claim, node)
    view = View.from_objects(*objects, identity=IDENTITY, observations=observations)
    return detect_drift(view, node_claim, current.node_pool)
