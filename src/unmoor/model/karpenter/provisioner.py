"""The Provisioner type, its defaults and its validation."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from enum import StrEnum

import msgspec
from msgspec import field

from unmoor.model import names, requirement
from unmoor.model.core.meta import Condition, Object, Struct
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter import kubelet, node_template
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.model.karpenter.machine import TemplateRef
from unmoor.model.karpenter.terms import PoolTerms, get_terms
from unmoor.model.requirement import NodeSelectorRequirement, Requirements
from unmoor.model.validation import ErrorList, FieldError

ACTIVE = "Active"
"""The condition that says a Provisioner is valid and usable. While False, it launches nothing."""
MIN_WEIGHT = 1
MAX_WEIGHT = 100
MAX_TTL_S = 2**63 // 10**9
"""292 years, the longest Go duration."""


class DeprovisioningPolicy(StrEnum):
    """When empty or underutilized nodes are removed."""

    WHEN_UNDERUTILIZED = "WhenUnderutilized"
    WHEN_EMPTY = "WhenEmpty"
    NEVER = "Never"


class Limits(Struct):
    """The total capacity that a Provisioner's nodes may have, as unparsed quantities."""

    resources: dict[str, str | int | float] = field(default_factory=dict)


class Consolidation(Struct):
    """Whether a Provisioner's nodes may be consolidated. Unset means no (R6)."""

    enabled: bool | None = None


class ProvisionerSpec(Struct):
    """The spec as written, without defaults (R6)."""

    annotations: dict[str, str] = field(default_factory=dict)
    labels: dict[str, str] = field(default_factory=dict)
    taints: tuple[Taint, ...] = ()
    startup_taints: tuple[Taint, ...] = ()
    requirements: tuple[NodeSelectorRequirement, ...] = ()
    kubelet_configuration: KubeletConfiguration | None = None
    provider: dict[str, object] | None = None
    provider_ref: TemplateRef | None = None
    ttl_seconds_after_empty: int | None = None
    ttl_seconds_until_expired: int | None = None
    limits: Limits | None = None
    weight: int | None = None
    consolidation: Consolidation | None = None


class ProvisionerStatus(Struct):
    """Total capacity, the creation time of the newest Machine, and conditions."""

    resources: dict[str, str | int | float] = field(default_factory=dict)
    last_scale_time: datetime | None = None
    conditions: tuple[Condition, ...] = ()


class Provisioner(Object):
    """``karpenter.sh/v1alpha5`` Provisioner, cluster-scoped."""

    spec: ProvisionerSpec = ProvisionerSpec()
    status: ProvisionerStatus = ProvisionerStatus()

    @property
    def is_consolidation_enabled(self) -> bool:
        return self.spec.consolidation is not None and self.spec.consolidation.enabled is True

    @property
    def policy(self) -> DeprovisioningPolicy:
        if self.is_consolidation_enabled:
            return DeprovisioningPolicy.WHEN_UNDERUTILIZED
        if self.spec.ttl_seconds_after_empty is not None:
            return DeprovisioningPolicy.WHEN_EMPTY
        return DeprovisioningPolicy.NEVER

    @property
    def ttl_after_empty_s(self) -> int | None:
        """How long an empty node is kept; None if emptiness is disabled."""
        return (
            self.spec.ttl_seconds_after_empty
            if self.policy is DeprovisioningPolicy.WHEN_EMPTY
            else None
        )

    @property
    def weight(self) -> int:
        return self.spec.weight or 0

    @property
    def limits(self) -> dict[str, str | int | float]:
        return self.spec.limits.resources if self.spec.limits is not None else {}

    @property
    def converted_from(self) -> str:
        """The source of a pool converted for a plan: "NodePool" or "NodeGroup". Otherwise ""."""
        return self.metadata.annotations.get(names.CONVERTED_FROM, "")

    @property
    def terms(self) -> PoolTerms:
        return get_terms(self.converted_from)

    @property
    def display_name(self) -> str:
        return f"{self.terms.noun} {self.name}"

    @property
    def display_ref(self) -> str:
        return self.terms.format_ref(self.name)

    @property
    def node_labels(self) -> dict[str, str]:
        """The labels that every node of this Provisioner gets, including the provisioner name."""
        pairs = self.metadata.annotations.get(names.NODE_LABELS, "").split(",")
        converted = dict(pair.split("=", 1) for pair in pairs if "=" in pair)
        return {**converted, **self.spec.labels, names.PROVISIONER_NAME: self.name}

    @property
    def is_aws(self) -> bool:
        if self.spec.provider is not None:
            return True
        ref = self.spec.provider_ref
        return ref is not None and ref.kind in {"", "AWSNodeTemplate"}

    @property
    def requirements(self) -> tuple[NodeSelectorRequirement, ...]:
        """Its requirements, with the provider's defaults appended (R28)."""
        if not self.is_aws or self.converted_from:
            return self.spec.requirements
        return with_aws_defaults(self.spec.requirements, self.spec.labels)

    @property
    def defaulted_keys(self) -> frozenset[str]:
        """The label keys that are constrained only by a default requirement."""
        explicit_count = len(self.spec.requirements)
        return frozenset(req.key for req in self.requirements[explicit_count:])


def node_requirements(provisioner: Provisioner) -> Requirements:
    """Return all requirements on its nodes: its requirements, labels and name.

    Raises RequirementError for an invalid requirement, which :func:`validate` rules out.
    """
    explicit = Requirements.from_api(provisioner.requirements)
    return explicit.intersection(Requirements.from_labels(provisioner.node_labels))


def with_aws_defaults(
    requirements: Iterable[NodeSelectorRequirement], labels: dict[str, str]
) -> tuple[NodeSelectorRequirement, ...]:
    """Append the AWS webhook's default requirements for unconstrained labels (T417).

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


def validate(provisioner: Provisioner) -> tuple[FieldError, ...]:
    """Return all validation errors, () if the Provisioner is valid (T370)."""
    errs, spec, terms = ErrorList(provisioner.display_ref), provisioner.spec, provisioner.terms
    _check_deprovisioning(errs, spec, terms)
    _check_provider(errs, provisioner)
    errs.check_labels("spec.labels", spec.labels)
    errs.check_taints({"spec.taints": spec.taints, "spec.startupTaints": spec.startup_taints})
    errs.check_requirements(terms.requirements, spec.requirements, operators=requirement.OPERATORS)
    if spec.kubelet_configuration is not None:
        kubelet.check(errs, "spec.kubeletConfiguration", spec.kubelet_configuration)
    errs.check_amounts(terms.limits, provisioner.limits)
    errs.check_range("spec.weight", spec.weight, MIN_WEIGHT, MAX_WEIGHT)
    return errs.errors


_TTL_REMEDY = f"use at most {MAX_TTL_S}, or remove it to disable the TTL"


def _check_deprovisioning(errs: ErrorList, spec: ProvisionerSpec, terms: PoolTerms) -> None:
    remedy = "use zero or more, or remove it to disable the TTL"
    expired, empty = spec.ttl_seconds_until_expired, spec.ttl_seconds_after_empty
    for path, ttl_s in ((f"spec.{terms.expiry}", expired), (f"spec.{terms.empty_ttl}", empty)):
        errs.check_min(path, ttl_s, 0, remedy)
        if ttl_s is not None and ttl_s > MAX_TTL_S:
            errs.add(path, ttl_s, "longer than 292 years", _TTL_REMEDY)
    is_consolidated = spec.consolidation is not None and spec.consolidation.enabled
    if empty is not None and is_consolidated:
        problem = "conflicts with consolidation.enabled, which also removes empty nodes"
        remedy = "remove ttlSecondsAfterEmpty, or set consolidation.enabled to false"
        errs.add("spec.ttlSecondsAfterEmpty, spec.consolidation.enabled", empty, problem, remedy)


def _check_provider(errs: ErrorList, provisioner: Provisioner) -> None:
    spec = provisioner.spec
    if spec.provider is not None and spec.provider_ref is not None:
        problem = "expected exactly one of them, got both"
        errs.add("spec.provider, spec.providerRef", "", problem, "remove spec.provider")
    elif spec.provider is None and spec.provider_ref is None:
        problem = "missing one of them"
        errs.add("spec.provider, spec.providerRef", "", problem, "reference a node template")
    if spec.provider_ref is not None and not spec.provider_ref.name:
        errs.add("spec.providerRef.name", "", "must not be empty", "reference a node template")
    if spec.provider is not None:
        try:
            inline = msgspec.convert(spec.provider, node_template.AWSNodeTemplateSpec)
        except msgspec.ValidationError as error:
            errs.add("spec.provider", "", str(error), "use the format of an AWSNodeTemplate spec")
        else:
            node_template.check(errs, "spec.provider", inline)
