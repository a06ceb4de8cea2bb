"""NodePool, NodeClaim and EC2NodeClass as Provisioner, Machine and AWSNodeTemplate.

docs/input.md has the table. What cannot be carried over is reported, and a value that cannot be
read never makes a node go.

Must not: decide; the methods obey the result like any other object.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import ceil

import msgspec
from msgspec.structs import replace

from unmoor.app.survey import v1
from unmoor.app.survey.adoption import adopt, adopt_node, put, with_node_labels
from unmoor.app.survey.inventory import Inventory
from unmoor.engine.places import capacity_of
from unmoor.model import duration, kinds, names, requirement, resources
from unmoor.model.base import Object, annotated, with_meta
from unmoor.model.instance import InstanceType
from unmoor.model.machine import READY, Machine, MachineSpec, MachineStatus, TemplateRef
from unmoor.model.moment import rfc3339
from unmoor.model.node_template import (
    AMI_FAMILIES,
    AWSNodeTemplate,
    AWSNodeTemplateSpec,
    AWSNodeTemplateStatus,
    BlockDeviceMapping,
)
from unmoor.model.provisioner import Consolidation, Limits, Provisioner, ProvisionerSpec
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import NodeSelectorRequirement, Requirement, RequirementError
from unmoor.model.validation import cut
from unmoor.policy.pool_bounds import values_of
from unmoor.runtime.store import Store

NEVER = "Never"
WHEN_EMPTY = "WhenEmpty"
CONSOLIDATING = ("WhenEmptyOrUnderutilized", "WhenUnderutilized", "Balanced")
_EC2_DEFAULT_LABELS = {f"{names.INSTANCE_LABEL_PREFIX}tenancy": "default"}
_CONDITIONS = {READY: READY} | {
    one: f"Machine{one}"
    for one in ("Launched", "Registered", "Initialized", "Drifted", "Empty", "Expired")
}


def convert(found: Inventory, store: Store, types: Sequence[InstanceType]) -> None:
    """Add the converted objects to the store, and adopt every node that Karpenter manages."""
    for node_class in found.sorted(v1.NODE_CLASSES):
        if store.get(kinds.NODE_TEMPLATES, node_class.name) is None:
            put(store, _template(node_class))
    for pool in found.sorted(v1.NODE_POOLS):
        put(store, provisioner_of(found, pool, types))
    for machine in found.sorted(kinds.MACHINES):
        adopt(store, machine)
    for claim in found.sorted(v1.NODE_CLAIMS):
        adopt(store, _machine(found, claim, store))
    for node in store.sorted(kinds.NODES):
        owner = store.provisioner(_provisioner_name(found, _pool_of(node)) or node.provisioner_name)
        if owner is not None and not store.machines_of(node.provider_id):
            adopt_node(store, node, owner)


def _pool_of(obj: Object) -> str:
    return obj.metadata.labels.get(names.NODE_POOL, "")


def _provisioner_name(found: Inventory, pool: str) -> str:
    """During a migration a Provisioner and a NodePool are often both called "default"."""
    return f"{pool}.nodepool" if ("", pool) in found.objects["Provisioner"] else pool


def _seconds(found: Inventory, obj: Object, field: str, text: str) -> int | None:
    """None for "Never", for nothing, and for what is no duration."""
    if text in {"", NEVER}:
        return None
    try:
        seconds = duration.parse(text)
    except duration.DurationError:
        seconds = -1
    if seconds < 0:
        found.report(
            obj, f"{field} is {cut(text)!r}, taken as Never: write a duration, as in 1h30m"
        )
        return None
    return ceil(seconds)


def _deadline(found: Inventory, obj: Object, spec: v1.NodeClaimSpec) -> dict[str, str]:
    text = spec.termination_grace_period
    is_set = _seconds(found, obj, "terminationGracePeriod", text) is not None
    return {names.DRAIN_DEADLINE: text} if is_set else {}


def provisioner_of(
    found: Inventory, pool: v1.NodePool, types: Sequence[InstanceType]
) -> Provisioner:
    """Convert a NodePool; what cannot be carried over is reported to ``found``."""
    template, disruption = pool.spec.template, pool.spec.disruption
    _report_unsupported(found, pool)
    after_s = _seconds(found, pool, "consolidateAfter", disruption.consolidate_after)
    is_off = after_s is None or pool.spec.replicas is not None
    policy = NEVER if is_off else disruption.consolidation_policy
    expire_after = template.spec.expire_after or disruption.expire_after
    ref = _template_ref(template.spec.node_class_ref)
    node_class = None if ref.kind else found.objects["EC2NodeClass"].get(("", ref.name))
    requirements, labels = _pool_requirements(found, pool, types)
    spec = ProvisionerSpec(
        annotations=template.metadata.annotations | _deadline(found, pool, template.spec),
        taints=template.spec.taints,
        startup_taints=template.spec.startup_taints,
        requirements=requirements,
        kubelet_configuration=template.spec.kubelet or (node_class and node_class.spec.kubelet),
        provider_ref=ref,
        ttl_seconds_after_empty=after_s if policy == WHEN_EMPTY else None,
        ttl_seconds_until_expired=_seconds(found, pool, "expireAfter", expire_after),
        limits=_limits(found, pool),
        weight=pool.spec.weight,
        consolidation=Consolidation(enabled=policy in CONSOLIDATING),
    )
    annotations = {
        names.CONVERTED_FROM: names.FROM_NODE_POOL,
        names.BUDGETS: msgspec.json.encode(disruption.budgets).decode(),
        **_bounds(found, pool, types),
    }
    if after_s:
        annotations[names.CONSOLIDATE_AFTER] = disruption.consolidate_after
    meta = replace(pool.metadata, name=_provisioner_name(found, pool.name))
    made = annotated(Provisioner(metadata=meta, spec=spec), annotations)
    labels |= template.metadata.labels | _class_labels(template.spec.node_class_ref)
    return with_node_labels(made, labels | {names.NODE_POOL: pool.name})


def _class_labels(ref: TemplateRef) -> dict[str, str]:
    """The labels that a node gets from its node class."""
    if ref.kind == v1.AUTO_MODE_CLASSES.kind:
        return {names.AUTO_MODE_CLASS: ref.name, names.COMPUTE_TYPE: names.AUTO_MODE}
    return {names.EC2_NODE_CLASS: ref.name} if ref.kind == v1.NODE_CLASSES.kind else {}


def _report_unsupported(found: Inventory, pool: v1.NodePool) -> None:
    policy = pool.spec.disruption.consolidation_policy
    if policy == "Balanced":
        found.report(pool, "consolidationPolicy Balanced is planned as WhenEmptyOrUnderutilized")
    elif policy not in {WHEN_EMPTY, *CONSOLIDATING}:
        found.report(pool, f"consolidationPolicy {cut(policy)!r} is unknown: consolidation is off")


def _bounds(found: Inventory, pool: v1.NodePool, types: Sequence[InstanceType]) -> dict[str, str]:
    """The annotations that ``policy.pool_bounds`` obeys."""
    pairs = []
    for one in (one for one in pool.spec.template.spec.requirements if one.min_values):
        if values_of(types, key := names.normalised(one.key)):
            pairs.append(f"{key}={one.min_values}")
        else:
            found.report(pool, f"minValues of {cut(key)} is not applied: no known type has it")
    annotations = {names.MIN_VALUES: ",".join(pairs)} if pairs else {}
    if (limit := pool.spec.limits.get("nodes")) is not None:
        try:
            most = resources.parse_resources({"nodes": limit})["nodes"]
        except QuantityError:
            most = 0
            found.report(pool, f"limits.nodes is {cut(str(limit))!r}, taken as 0: write a number")
        annotations[names.MAX_NODES] = str(most)
    return annotations


def _limits(found: Inventory, pool: v1.NodePool) -> Limits | None:
    limits = {name: amount for name, amount in pool.spec.limits.items() if name != "nodes"}
    if pool.spec.replicas is not None:
        # A static pool replaces its own nodes, and does not grow for other pods.
        nodes = (one for one in found.sorted(kinds.NODES) if _pool_of(one) == pool.name)
        cpu = sum(capacity_of(one, None).get(resources.CPU, 0) for one in nodes)
        limits[resources.CPU] = resources.render_amount(resources.CPU, cpu)
    return Limits(resources=limits) if limits else None


def _template_ref(ref: TemplateRef) -> TemplateRef:
    return TemplateRef(name=ref.name) if ref.kind in {"", v1.NODE_CLASSES.kind} else ref


def _requirement(one: NodeSelectorRequirement) -> NodeSelectorRequirement:
    """v1alpha5 has no Gte and Lte."""
    bound = requirement.integer(one.values[0]) if len(one.values) == 1 else None
    if bound is not None and one.operator == requirement.LESS_OR_EQUAL:
        return NodeSelectorRequirement(one.key, requirement.LESS, (str(bound + 1),))
    if bound == 0 and one.operator == requirement.GREATER_OR_EQUAL:
        return NodeSelectorRequirement(one.key, requirement.EXISTS)
    if bound is not None and one.operator == requirement.GREATER_OR_EQUAL:
        return NodeSelectorRequirement(one.key, requirement.GREATER, (str(bound - 1),))
    return NodeSelectorRequirement(one.key, one.operator, one.values)


def _is_restricted(one: NodeSelectorRequirement) -> bool:
    return bool(names.restricted_label_problem(names.normalised(one.key)))


def _is_unmodelled(key: str, types: Sequence[InstanceType]) -> bool:
    """True for a label that a cloud provider sets and that the engine does not derive."""
    domain = names.domain_of(key)
    is_providers = domain.startswith("karpenter.") and domain != names.KARPENTER_GROUP
    is_providers = is_providers or key.startswith(names.AUTO_MODE_LABEL_PREFIX)
    if not is_providers or key in names.PROVIDER_LABELS:
        return False
    return bool(names.restricted_label_problem(key)) or any(key not in t.labels for t in types)


def _types_known_to_satisfy(
    found: Inventory, pool: v1.NodePool, wanted: Requirement, types: Sequence[InstanceType]
) -> tuple[str, ...]:
    """Go by a type's own label, else by the pool's nodes of that type."""
    nodes = (node for node in found.objects["Node"].values() if _pool_of(node) == pool.name)
    labelled = (node.metadata.labels for node in nodes)
    seen = {
        labels.get(names.INSTANCE_TYPE)
        for labels in labelled
        if wanted.allows(labels.get(wanted.key))
    }
    may_lack = wanted.may_be_absent and not names.describes_type(wanted.key)
    return tuple(
        kind.name
        for kind in types
        if (
            wanted.allows(kind.labels[wanted.key])
            if wanted.key in kind.labels
            else may_lack or kind.name in seen
        )
    )


def _pool_requirements(
    found: Inventory, pool: v1.NodePool, types: Sequence[InstanceType]
) -> tuple[tuple[NodeSelectorRequirement, ...], dict[str, str]]:
    """A key that v1alpha5 does not allow becomes a list of instance types, or a node label."""
    kept, labels = [], {}
    given = _class_labels(pool.spec.template.spec.node_class_ref) | _EC2_DEFAULT_LABELS
    for one in map(_requirement, pool.spec.template.spec.requirements):
        try:
            wanted = Requirement.of(one.key, one.operator, one.values)
        except RequirementError:
            wanted = None  # the Provisioner is then invalid, and says why
        if wanted is not None and wanted.allows(given.get(one.key)) and one.key in given:
            labels[one.key] = given[one.key]
        elif wanted is not None and _is_unmodelled(one.key, types):
            values = _types_known_to_satisfy(found, pool, wanted, types) or ("none",)
            if set(values) != {kind.name for kind in types}:
                kept.append(NodeSelectorRequirement(names.INSTANCE_TYPE, requirement.IN, values))
            labels |= {one.key: wanted.only_value} if wanted.only_value is not None else {}
            found.report(pool, f"{one}: only instance types known to satisfy it are launched")
        elif wanted is None or not _is_restricted(one):
            kept.append(one)
        elif wanted.only_value is not None:
            labels[one.key] = wanted.only_value
        else:
            found.report(pool, f"{one}: replacements are planned without this label")
    return tuple(kept), labels


def _machine(found: Inventory, claim: v1.NodeClaim, store: Store) -> Machine:
    spec, status = claim.spec, claim.status
    owner = _provisioner_name(found, _pool_of(claim))
    annotations = {names.CONVERTED_FROM: names.FROM_NODE_POOL} | _deadline(found, claim, spec)
    if (event := status.last_pod_event_time or claim.metadata.creation_timestamp) is not None:
        annotations[names.LAST_POD_EVENT] = rfc3339(event)
    ttl_s = _seconds(found, claim, "expireAfter", spec.expire_after)
    pool = store.provisioner(owner)
    if spec.expire_after and pool is not None and ttl_s != pool.spec.ttl_seconds_until_expired:
        annotations[names.EXPIRE_AFTER] = NEVER if ttl_s is None else spec.expire_after
    conditions = (one for one in status.conditions if one.type in _CONDITIONS)
    allowed = (one for one in spec.requirements if not _is_restricted(one))
    made = Machine(
        metadata=claim.metadata,
        spec=MachineSpec(
            taints=spec.taints,
            startup_taints=spec.startup_taints,
            requirements=tuple(map(_requirement, allowed)),
            resources=spec.resources,
            kubelet=spec.kubelet,
            machine_template_ref=_template_ref(spec.node_class_ref),
        ),
        status=MachineStatus(
            node_name=status.node_name,
            provider_id=status.provider_id,
            capacity=status.capacity,
            allocatable=status.allocatable,
            conditions=tuple(replace(one, type=_CONDITIONS[one.type]) for one in conditions),
        ),
    )
    labels = {**claim.metadata.labels, names.PROVISIONER_NAME: owner}
    return with_meta(annotated(made, annotations), labels=labels)


def _template(node_class: v1.EC2NodeClass) -> AWSNodeTemplate:
    spec, status = node_class.spec, node_class.status
    # Windows2025 differs from Windows2022 only in its build label, which `Imported` carries.
    alias, said = spec.alias, spec.family.replace("windows2025", "windows2022")
    fields = {name: getattr(spec, name) for name in AWSNodeTemplateSpec.__struct_fields__}
    fields["ami_family"] = next((one for one in AMI_FAMILIES if one.lower() == said), None)
    for name, terms, resolved in (
        ("subnet_selector", spec.subnet_selector_terms, status.subnets),
        ("security_group_selector", spec.security_group_selector_terms, status.security_groups),
        ("ami_selector", () if alias else spec.ami_selector_terms, status.amis),
    ):
        fields[name] = _selector(terms, (one.id for one in resolved or ()))
    fields["block_device_mappings"] = tuple(
        BlockDeviceMapping(mapping.device_name, mapping.ebs)
        for mapping in spec.block_device_mappings
    )
    return AWSNodeTemplate(
        metadata=replace(node_class.metadata, finalizers=()),
        spec=AWSNodeTemplateSpec(**fields),
        status=AWSNodeTemplateStatus(status.subnets, status.security_groups, status.amis),
    )


def _selector(terms: Sequence[v1.SelectorTerm], resolved: Iterable[str]) -> dict[str, str]:
    """A selector has no alternatives, so several terms become the ids that they resolved to."""
    if not terms:
        return {}
    ids = sorted({*resolved, *(one.id for one in terms)} - {""})
    if ids and (len(terms) > 1 or not terms[0].tags):
        return {"aws-ids": ",".join(ids)}
    return terms[0].tags or {"Name": terms[0].name or "*"}
