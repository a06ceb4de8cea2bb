"""Converts Provisioners and Machines to NodePools and NodeClaims, and back.

Writing omits what v1alpha5 has no field for. Reading accepts the ``converted.unmoor.dev``
annotations, in which release 0.1.0 kept those fields.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import datetime
from functools import lru_cache, partial

from msgspec.structs import replace

from unmoor.model import names, spelling
from unmoor.model.annotation_lists import ListError, ListFormat
from unmoor.model.core.meta import Condition, TimedCondition
from unmoor.model.core.workload import TemplateMeta
from unmoor.model.karpenter.api import KarpenterApi, Origin
from unmoor.model.karpenter.machine import Machine, MachineSpec, MachineStatus, TemplateRef
from unmoor.model.karpenter.node_claim import (
    NEVER,
    NodeClaim,
    NodeClaimRequirement,
    NodeClaimSpec,
    NodeClaimStatus,
    NodeClassRef,
)
from unmoor.model.karpenter.node_pool import (
    NODES_LIMIT,
    WHEN_EMPTY,
    WHEN_EMPTY_OR_UNDERUTILIZED,
    Budget,
    NodeClaimTemplate,
    NodePool,
    NodePoolDisruption,
    NodePoolSpec,
    NodePoolStatus,
)
from unmoor.model.karpenter.provisioner import (
    Consolidation,
    Limits,
    Provisioner,
    ProvisionerSpec,
    ProvisionerStatus,
)
from unmoor.model.karpenter.unknown_values import BUDGET_REASONS
from unmoor.model.moment import to_utc
from unmoor.model.requirement import NOT_IN, NodeSelectorRequirement, parse_int

API = KarpenterApi.V1ALPHA5


_BUDGETS = ListFormat(
    Budget,
    '[{"nodes": "10%"}]',
    {
        "duration": spelling.normalize_duration,
        "reasons": partial(spelling.normalize_choice, BUDGET_REASONS),
        "schedule": lambda text: text.lower() if text.startswith("@") else text,
    },
)


def read_pool(provisioner: Provisioner, origin: Origin | None = None) -> NodePool:
    """Convert a Provisioner. Pass ``origin`` if it was written from another kind of pool."""
    spec, status = provisioner.spec, provisioner.status
    annotations = provisioner.metadata.annotations
    origin = origin or _read_origin(annotations)
    converted = {} if origin is Origin.PROVISIONER else annotations
    budgets, budgets_error = _read_budgets(annotations.get(names.BUDGETS, "[]"))
    consolidates = spec.consolidation is not None and spec.consolidation.enabled is True
    after = _to_duration(spec.ttl_seconds_after_empty)
    limits = dict(spec.limits.resources) if spec.limits is not None else {}
    if names.MAX_NODES in converted:
        limits[NODES_LIMIT] = converted[names.MAX_NODES]
    min_values = tuple(
        NodeClaimRequirement(key, NOT_IN, min_values=parse_int(count))
        for key, count in _parse_pairs(converted.get(names.MIN_VALUES, "")).items()
    )
    template = NodeClaimTemplate(
        TemplateMeta(
            labels=_parse_pairs(converted.get(names.NODE_LABELS, "")) | spec.labels,
            annotations=spec.annotations,
        ),
        NodeClaimSpec(
            taints=spec.taints,
            startup_taints=spec.startup_taints,
            requirements=_read_requirements(spec.requirements) + min_values,
            kubelet=spec.kubelet_configuration,
            node_class_ref=_read_ref(spec.provider_ref),
            expire_after=_to_duration(spec.ttl_seconds_until_expired),
        ),
    )
    disruption = NodePoolDisruption(
        consolidation_policy=WHEN_EMPTY_OR_UNDERUTILIZED if consolidates else WHEN_EMPTY,
        consolidate_after=annotations.get(names.CONSOLIDATE_AFTER, "0s") if consolidates else after,
        budgets=budgets,
    )
    return NodePool(
        metadata=provisioner.metadata,
        spec=NodePoolSpec(template, disruption, limits, spec.weight),
        status=NodePoolStatus(
            status.resources, status.last_scale_time, _convert(status.conditions, Condition)
        ),
        api=API,
        origin=origin,
        min_nodes=parse_int(converted.get(names.MIN_NODES, "")),
        inline_provider=spec.provider,
        overridden_empty_ttl_s=spec.ttl_seconds_after_empty if consolidates else None,
        budgets_error=budgets_error,
    )


def write_pool(pool: NodePool) -> Provisioner:
    template, consolidates = pool.spec.template, pool.is_consolidation_enabled
    empty_ttl_s = pool.overridden_empty_ttl_s if consolidates else pool.ttl_after_empty_s
    spec = ProvisionerSpec(
        annotations=template.metadata.annotations,
        labels=template.metadata.labels,
        taints=template.spec.taints,
        startup_taints=template.spec.startup_taints,
        requirements=_write_requirements(template.spec.requirements),
        kubelet_configuration=template.spec.kubelet,
        provider=pool.inline_provider,
        provider_ref=_write_ref(template.spec.node_class_ref),
        ttl_seconds_after_empty=empty_ttl_s,
        ttl_seconds_until_expired=pool.expire_after_s,
        limits=Limits(pool.spec.limits) if pool.spec.limits else None,
        weight=pool.spec.weight,
        consolidation=Consolidation(enabled=True) if consolidates else None,
    )
    conditions = _convert(pool.status.conditions, TimedCondition)
    status = ProvisionerStatus(pool.status.resources, pool.status.last_scale_time, conditions)
    return Provisioner(metadata=pool.metadata, spec=spec, status=status)


def read_claim(machine: Machine) -> NodeClaim:
    spec, status, annotations = machine.spec, machine.status, machine.metadata.annotations
    return NodeClaim(
        metadata=machine.metadata,
        spec=NodeClaimSpec(
            taints=spec.taints,
            startup_taints=spec.startup_taints,
            requirements=_read_requirements(spec.requirements),
            resources=spec.resources,
            kubelet=spec.kubelet,
            node_class_ref=_read_ref(spec.machine_template_ref),
            expire_after=annotations.get(names.EXPIRE_AFTER, ""),
        ),
        status=NodeClaimStatus(
            node_name=status.node_name,
            provider_id=status.provider_id,
            capacity=status.capacity,
            allocatable=status.allocatable,
            conditions=rename_conditions(_convert(status.conditions, Condition)),
            last_pod_event_time=_read_time(annotations.get(names.LAST_POD_EVENT, "")),
        ),
        api=API,
        origin=_read_origin(annotations),
    )


def write_claim(claim: NodeClaim) -> Machine:
    spec, status = claim.spec, claim.status
    return Machine(
        metadata=claim.metadata,
        spec=MachineSpec(
            taints=spec.taints,
            startup_taints=spec.startup_taints,
            requirements=_write_requirements(spec.requirements),
            resources=spec.resources,
            kubelet=spec.kubelet,
            machine_template_ref=_write_ref(spec.node_class_ref),
        ),
        status=MachineStatus(
            node_name=status.node_name,
            provider_id=status.provider_id,
            capacity=status.capacity,
            allocatable=status.allocatable,
            conditions=_convert(rename_conditions(status.conditions), TimedCondition),
        ),
    )


def rename_conditions(conditions: Iterable[Condition]) -> tuple[Condition, ...]:
    """Convert a Machine's conditions to a NodeClaim's, or the reverse."""
    return tuple(replace(c, type=API.condition_type(c.type)) for c in conditions)


def _convert[C: TimedCondition](
    conditions: Iterable[TimedCondition], kind: type[C]
) -> tuple[C, ...]:
    return tuple(
        kind(c.type, c.status, c.reason, c.message, c.last_transition_time) for c in conditions
    )


def _read_origin(annotations: Mapping[str, str]) -> Origin:
    text = annotations.get(names.CONVERTED_FROM)
    return Origin(text) if text in {Origin.NODE_POOL, Origin.NODE_GROUP} else Origin.PROVISIONER


@lru_cache(maxsize=1024)
def _read_budgets(text: str) -> tuple[tuple[Budget, ...], str]:
    """Return the budgets in an annotation, or why it cannot be parsed."""
    try:
        return _BUDGETS.read(text), ""
    except ListError as error:
        return (), str(error)


def _read_time(text: str) -> datetime | None:
    with suppress(ValueError):
        return to_utc(datetime.fromisoformat(text))
    return None


def _to_duration(seconds: int | None) -> str:
    return NEVER if seconds is None else f"{seconds}s"


def _parse_pairs(text: str) -> dict[str, str]:
    return dict(pair.split("=", 1) for pair in text.split(",") if "=" in pair)


def _read_requirements(
    requirements: Iterable[NodeSelectorRequirement],
) -> tuple[NodeClaimRequirement, ...]:
    return tuple(NodeClaimRequirement(r.key, r.operator, r.values) for r in requirements)


def _write_requirements(
    requirements: Iterable[NodeSelectorRequirement],
) -> tuple[NodeSelectorRequirement, ...]:
    return tuple(NodeSelectorRequirement(r.key, r.operator, r.values) for r in requirements)


def _read_ref(ref: TemplateRef | None) -> NodeClassRef | None:
    return None if ref is None else NodeClassRef(ref.name, ref.api_version, ref.kind)


def _write_ref(ref: NodeClassRef | None) -> TemplateRef | None:
    return None if ref is None else TemplateRef(ref.name, ref.api_version, ref.kind)
