"""The NodePool type, its defaults and its validation.

It has the fields of ``karpenter.sh/v1``; ``v1alpha5`` converts Provisioners.
"""

from collections.abc import Iterable
from datetime import datetime
from typing import Any

import msgspec
from msgspec import field
from msgspec.structs import replace

from unmoor.model import names, requirement
from unmoor.model.core.meta import Condition, Object, Struct, find_condition
from unmoor.model.core.workload import TemplateMeta
from unmoor.model.karpenter import kubelet, node_template
from unmoor.model.karpenter.api import KarpenterApi, Origin, PoolTerms
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.karpenter.node_claim import READY, NodeClaimSpec, NodeClassRef, parse_seconds
from unmoor.model.memo import memoize_object
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import NodeSelectorRequirement, Requirements
from unmoor.model.resources import parse_amount
from unmoor.model.validation import ErrorList, FieldError, truncate_text

ACTIVE = "Active"
"""The condition that says a pool is valid and usable. While False, it launches nothing."""
MIN_WEIGHT = 1
MAX_WEIGHT = 100
MAX_TTL_S = 2**63 // 10**9
"""292 years, the longest Go duration."""
NODES_LIMIT = "nodes"
"""The key of ``spec.limits`` that counts nodes rather than a resource."""
WHEN_EMPTY = "WhenEmpty"
WHEN_EMPTY_OR_UNDERUTILIZED = "WhenEmptyOrUnderutilized"
BALANCED = "Balanced"
CONSOLIDATING_POLICIES = (WHEN_EMPTY_OR_UNDERUTILIZED, "WhenUnderutilized", BALANCED)
"""The policies that also remove underutilized nodes. The second is the first's name in v1beta1."""
AWS_CLASS_KINDS = frozenset({"", "AWSNodeTemplate", "EC2NodeClass"})


class NodeClaimTemplate(Struct):
    """The template of a pool's claims."""

    metadata: TemplateMeta = TemplateMeta()
    spec: NodeClaimSpec = NodeClaimSpec()


class Budget(Struct):
    """Limits how many nodes may be disrupted at once: a count, or a percentage such as ``10%``.

    ``schedule`` (cron, UTC) opens a window of ``duration``; set both or neither. Without
    ``reasons`` it applies to all. A budget is validated when it is evaluated.
    """

    nodes: str | int = "10%"
    schedule: str | None = None
    duration: str | None = None
    reasons: tuple[str, ...] | None = None


class NodePoolDisruption(Struct):
    """A pool's disruption settings. ``expire_after`` applies if the template has none (v1beta1)."""

    consolidation_policy: str = WHEN_EMPTY_OR_UNDERUTILIZED
    consolidate_after: str = "0s"
    expire_after: str = "720h"
    budgets: tuple[Budget, ...] = (Budget(),)


class NodePoolSpec(Struct):
    """The spec of a pool; ``replicas`` makes it a static pool. Limits are unparsed quantities."""

    template: NodeClaimTemplate = NodeClaimTemplate()
    disruption: NodePoolDisruption = NodePoolDisruption()
    limits: dict[str, str | int | float] = field(default_factory=dict)
    weight: int | None = None
    replicas: int | None = None


class NodePoolStatus(Struct):
    """Total capacity, the creation time of the newest claim (v1alpha5 only), and conditions."""

    resources: dict[str, str | int | float] = field(default_factory=dict)
    last_scale_time: datetime | None = None
    conditions: tuple[Condition, ...] = ()
    nodes: int = 0
    node_class_observed_generation: int = 0


class WrittenTemplate(Struct):
    """A pool's template as its user wrote it, and since when (monotonic) it has been that way."""

    template: NodeClaimTemplate
    seen_at: float = 0.0


class NodePool(Object):
    """A NodePool, a Provisioner or a node group. v1 lacks the fields after ``status``."""

    spec: NodePoolSpec = NodePoolSpec()
    status: NodePoolStatus = NodePoolStatus()
    api: KarpenterApi = KarpenterApi.V1
    origin: Origin = Origin.NODE_POOL
    min_nodes: int | None = None
    """The minimum size of a node group."""
    inline_provider: dict[str, object] | None = None
    """A Provisioner's ``spec.provider``, which takes the place of a node class."""
    overridden_empty_ttl_s: int | None = None
    """The ``ttlSecondsAfterEmpty`` of a Provisioner that also consolidates, which is invalid."""
    budgets_error: str = ""
    """Why a Provisioner's budgets annotation cannot be parsed. If set, no node is disrupted."""
    unknown_fields: tuple[str, ...] = ()
    written: WrittenTemplate | None = None
    """Set beside Karpenter, where ``spec.template`` has only what the simulation can evaluate."""

    @property
    def as_written(self) -> NodePool:
        """The pool with the template that its user wrote."""
        if self.written is None:
            return self
        return replace(self, spec=replace(self.spec, template=self.written.template))

    @property
    def definition(self) -> tuple[object, ...]:
        """Everything in the spec that its user wrote, to detect a change."""
        return (self.spec, self.inline_provider, self.overridden_empty_ttl_s)

    @property
    def is_static(self) -> bool:
        return self.spec.replicas is not None

    @property
    def readiness_problem(self) -> str:
        """Why a NodePool is not Ready, or "". One without that condition counts as Ready."""
        ready = find_condition(self.status.conditions, READY)
        if self.origin is not Origin.NODE_POOL or ready is None or ready.is_true:
            return ""
        return f"it is not ready ({truncate_text(ready.reason or ready.status)})"

    @property
    def consolidate_after_s(self) -> int | None:
        """How long a node must stay unchanged to be removed, or None if it never is."""
        if self.is_static:
            return None
        return parse_seconds(self.spec.disruption.consolidate_after)

    @property
    def is_consolidation_enabled(self) -> bool:
        policy = self.spec.disruption.consolidation_policy
        return policy in CONSOLIDATING_POLICIES and self.consolidate_after_s is not None

    @property
    def ttl_after_empty_s(self) -> int | None:
        """How long an empty node is kept; None unless only empty nodes are removed."""
        is_when_empty = self.spec.disruption.consolidation_policy == WHEN_EMPTY
        return self.consolidate_after_s if is_when_empty else None

    @property
    def expire_after(self) -> str:
        return self.spec.template.spec.expire_after or self.spec.disruption.expire_after

    @property
    def expire_after_s(self) -> int | None:
        """The lifetime of a new node, or None if it never expires."""
        return parse_seconds(self.expire_after)

    @property
    def is_v1(self) -> bool:
        """Whether it is a NodePool that was not converted from or to another kind."""
        return self.api is KarpenterApi.V1 and self.origin is Origin.NODE_POOL

    @property
    def weight(self) -> int:
        return self.spec.weight or 0

    @property
    def limits(self) -> dict[str, str | int | float]:
        """The limits on resources. ``max_nodes`` is the limit on nodes."""
        if self.origin is Origin.PROVISIONER:
            return self.spec.limits
        return {name: amount for name, amount in self.spec.limits.items() if name != NODES_LIMIT}

    @property
    def max_nodes(self) -> int | None:
        """The value of ``limits.nodes``, which is 0 if it is malformed."""
        if self.origin is Origin.PROVISIONER or NODES_LIMIT not in self.spec.limits:
            return None
        try:
            return parse_amount(NODES_LIMIT, self.spec.limits[NODES_LIMIT])
        except QuantityError:
            return 0

    @property
    def terms(self) -> PoolTerms:
        return self.origin.terms

    @property
    def display_name(self) -> str:
        return f"{self.terms.noun} {self.name}"

    @property
    def display_ref(self) -> str:
        return self.terms.format_ref(self.name)

    @property
    def node_class_ref(self) -> NodeClassRef | None:
        return self.spec.template.spec.node_class_ref

    @property
    def kubelet(self) -> KubeletConfiguration | None:
        return self.spec.template.spec.kubelet

    @property
    def template_labels(self) -> dict[str, str]:
        return self.spec.template.metadata.labels

    @property
    def node_labels(self) -> dict[str, str]:
        """The labels that every node of this pool gets, including the pool's and its class's."""
        labels, ref = dict(self.template_labels), self.node_class_ref
        if ref is not None and ref.group and ref.kind:
            labels[f"{ref.group}/{ref.kind.lower()}"] = ref.name
        if self.origin is not Origin.NODE_POOL or names.get_pool_name(labels) != self.name:
            labels[self.terms.name_label] = self.name
        return labels

    @property
    def is_aws(self) -> bool:
        ref = self.node_class_ref
        return self.inline_provider is not None or (ref is not None and ref.kind in AWS_CLASS_KINDS)

    @property
    def requirements(self) -> tuple[NodeSelectorRequirement, ...]:
        """Its requirements. Those of a Provisioner on AWS have the provider's defaults appended."""
        explicit = self.spec.template.spec.requirements
        if self.origin is not Origin.PROVISIONER or not self.is_aws:
            return explicit
        return with_aws_defaults(explicit, self.template_labels)

    @property
    def defaulted_keys(self) -> frozenset[str]:
        """The label keys that are constrained only by a default requirement."""
        explicit_count = len(self.spec.template.spec.requirements)
        return frozenset(req.key for req in self.requirements[explicit_count:])


def with_disruption(pool: NodePool, **fields: Any) -> NodePool:
    """Return the pool with these fields of ``spec.disruption`` replaced."""
    disruption = replace(pool.spec.disruption, **fields)
    return replace(pool, spec=replace(pool.spec, disruption=disruption))


def with_claim_spec(pool: NodePool, **fields: Any) -> NodePool:
    """Return the pool with these fields of ``spec.template.spec`` replaced."""
    template = replace(pool.spec.template, spec=replace(pool.spec.template.spec, **fields))
    return replace(pool, spec=replace(pool.spec, template=template))


def with_consolidation(pool: NodePool) -> NodePool:
    """Return the pool with underutilized nodes being removed, and without a delay."""
    pool = replace(pool, overridden_empty_ttl_s=None)
    return with_disruption(
        pool, consolidation_policy=WHEN_EMPTY_OR_UNDERUTILIZED, consolidate_after="0s"
    )


def without_budgets(pool: NodePool) -> NodePool:
    return with_disruption(replace(pool, budgets_error=""), budgets=())


def node_requirements(node_pool: NodePool) -> Requirements:
    """Return all requirements on its nodes: its requirements, labels and name.

    Raises RequirementError for an invalid requirement, which :func:`validate` rules out.
    """
    explicit = Requirements.from_api(node_pool.requirements)
    return explicit.intersection(Requirements.from_labels(node_pool.node_labels))


def with_aws_defaults(
    requirements: Iterable[NodeSelectorRequirement], labels: dict[str, str]
) -> tuple[NodeSelectorRequirement, ...]:
    """Append the AWS webhook's default requirements for unconstrained labels.

    The defaults are Linux, amd64 and on-demand; and, unless the instance types are constrained,
    categories c, m and r from generation 3 on. A key in ``labels`` counts as constrained.
    """
    explicit = tuple(requirements)
    constrained = {names.normalize_label(req.key) for req in explicit}
    constrained |= {names.normalize_label(key) for key in labels}
    defaults = []
    for key, value in _AWS_DEFAULTS:
        if key not in constrained:
            defaults.append(NodeSelectorRequirement(key=key, operator="In", values=(value,)))
    if not constrained & INSTANCE_TYPE_KEYS:
        defaults += [
            NodeSelectorRequirement(
                key=names.INSTANCE_CATEGORY, operator="In", values=("c", "m", "r")
            ),
            NodeSelectorRequirement(key=names.INSTANCE_GENERATION, operator="Gt", values=("2",)),
        ]
    return (*explicit, *defaults)


_AWS_DEFAULTS = ((names.OS, "linux"), (names.ARCH, "amd64"), (names.CAPACITY_TYPE, names.ON_DEMAND))
INSTANCE_TYPE_KEYS = {
    names.INSTANCE_TYPE,
    names.INSTANCE_FAMILY,
    names.INSTANCE_CATEGORY,
    names.INSTANCE_GENERATION,
}


@memoize_object
def validate(pool: NodePool) -> tuple[FieldError, ...]:
    """Return all validation errors, () if the pool is valid."""
    errs, spec, terms = ErrorList(pool.display_ref), pool.spec.template.spec, pool.terms
    _check_deprovisioning(errs, pool)
    _check_provider(errs, pool)
    # Later versions allow the domains of Kubernetes, and a node group has the labels of its nodes.
    is_v1alpha5 = pool.origin is Origin.PROVISIONER
    errs.check_labels(terms.labels, pool.template_labels, restricts_domains=is_v1alpha5)
    errs.check_taints(
        {
            f"{terms.template}.taints": spec.taints,
            f"{terms.template}.startupTaints": spec.startup_taints,
        }
    )
    errs.check_requirements(
        terms.requirements,
        spec.requirements,
        operators=requirement.OPERATORS if is_v1alpha5 else requirement.OPERATORS_V1,
        restricts_domains=is_v1alpha5,
    )
    if spec.kubelet is not None:
        kubelet.check(errs, terms.kubelet, spec.kubelet)
    errs.check_amounts(terms.limits, pool.limits)
    errs.check_range("spec.weight", pool.spec.weight, MIN_WEIGHT, MAX_WEIGHT)
    errs.check_min("spec.replicas", pool.spec.replicas, 0, "use zero or more")
    return errs.errors


_TTL_REMEDY = f"use at most {MAX_TTL_S}, or remove it to disable the TTL"


def _check_deprovisioning(errs: ErrorList, pool: NodePool) -> None:
    remedy = "use zero or more, or remove it to disable the TTL"
    terms, overridden = pool.terms, pool.overridden_empty_ttl_s
    empty = pool.ttl_after_empty_s if overridden is None else overridden
    for name, ttl_s in ((terms.expiry, pool.expire_after_s), (terms.empty_ttl, empty)):
        errs.check_min(f"spec.{name}", ttl_s, 0, remedy)
        if ttl_s is not None and ttl_s > MAX_TTL_S:
            errs.add(f"spec.{name}", ttl_s, "longer than 292 years", _TTL_REMEDY)
    if overridden is not None:
        problem = "conflicts with consolidation.enabled, which also removes empty nodes"
        remedy = "remove ttlSecondsAfterEmpty, or set consolidation.enabled to false"
        path = "spec.ttlSecondsAfterEmpty, spec.consolidation.enabled"
        errs.add(path, overridden, problem, remedy)


def _check_provider(errs: ErrorList, pool: NodePool) -> None:
    provider, ref = pool.inline_provider, pool.node_class_ref
    if provider is not None and ref is not None:
        problem = "expected exactly one of them, got both"
        errs.add("spec.provider, spec.providerRef", "", problem, "remove spec.provider")
    elif provider is None and ref is None and pool.origin is Origin.PROVISIONER:
        problem = "missing one of them"
        errs.add("spec.provider, spec.providerRef", "", problem, "reference a node template")
    elif provider is None and ref is None:
        errs.add(pool.terms.class_ref, "", "is missing", "reference a node class")
    if ref is not None and not ref.name:
        path = f"{pool.terms.class_ref}.name"
        errs.add(path, "", "must not be empty", "reference a node template")
    if provider is not None:
        try:
            inline = msgspec.convert(provider, node_template.AWSNodeTemplateSpec)
        except msgspec.ValidationError as error:
            errs.add("spec.provider", "", str(error), "use the format of an AWSNodeTemplate spec")
        else:
            node_template.check(errs, "spec.provider", inline)
