"""Converts NodePool, NodeClaim and EC2NodeClass to Provisioner, Machine, AWSNodeTemplate.

docs/input.md has the mapping. Fields that cannot be converted are reported, and a malformed value
never causes a node to be removed.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import ceil

import msgspec
from msgspec.structs import replace

from unmoor.app.snapshot.conversion.adoption import adopt, adopt_node, overwrite, with_node_labels
from unmoor.app.snapshot.types import Inventory
from unmoor.engine.snapshot.state_node import effective_capacity
from unmoor.model import duration, karpenter_v1, kinds, names, requirement, resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import Object, with_annotations, with_meta
from unmoor.model.karpenter.machine import READY, Machine, MachineSpec, MachineStatus, TemplateRef
from unmoor.model.karpenter.node_template import (
    AMI_FAMILIES,
    AWSNodeTemplate,
    AWSNodeTemplateSpec,
    AWSNodeTemplateStatus,
    BlockDeviceMapping,
)
from unmoor.model.karpenter.provisioner import Consolidation, Limits, Provisioner, ProvisionerSpec
from unmoor.model.moment import rfc3339
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import NodeSelectorRequirement, Requirement, RequirementError
from unmoor.model.validation import truncate_text
from unmoor.policy.disruption.pool_limits import get_label_values
from unmoor.runtime.cache.store import Store

NEVER = "Never"
WHEN_EMPTY = "WhenEmpty"
CONSOLIDATING_POLICIES = ("WhenEmptyOrUnderutilized", "WhenUnderutilized", "Balanced")
_EC2_DEFAULT_LABELS = {f"{names.INSTANCE_LABEL_PREFIX}tenancy": "default"}
_CONDITION_TYPES = {READY: READY} | {
    name: f"Machine{name}"
    for name in ("Launched", "Registered", "Initialized", "Drifted", "Empty", "Expired")
}


def convert(inventory: Inventory, store: Store, types: Sequence[InstanceType]) -> None:
    """Add the converted objects to the store, and adopt every node that Karpenter manages."""
    for node_class in inventory.sorted(karpenter_v1.NODE_CLASSES):
        if store.get(kinds.NODE_TEMPLATES, node_class.name) is None:
            overwrite(store, _convert_node_class(node_class))
    for pool in inventory.sorted(karpenter_v1.NODE_POOLS):
        overwrite(store, convert_node_pool(inventory, pool, types))
    for machine in inventory.sorted(kinds.MACHINES):
        adopt(store, machine)
    for claim in inventory.sorted(karpenter_v1.NODE_CLAIMS):
        adopt(store, _convert_node_claim(inventory, claim, store))
    for node in store.sorted(kinds.NODES):
        owner = store.provisioner(
            _provisioner_name(inventory, _pool_name(node)) or node.provisioner_name
        )
        if owner is not None and not store.machines_by_provider_id(node.provider_id):
            adopt_node(store, node, owner)


def _pool_name(obj: Object) -> str:
    return obj.metadata.labels.get(names.NODE_POOL, "")


def _provisioner_name(inventory: Inventory, pool: str) -> str:
    """Return the name of a NodePool's Provisioner, with a suffix if the name is already taken.

    During a migration, a Provisioner and a NodePool are often both called "default".
    """
    return f"{pool}.nodepool" if ("", pool) in inventory.objects["Provisioner"] else pool


def _parse_seconds(inventory: Inventory, obj: Object, field: str, text: str) -> int | None:
    """Return None for "Never", an empty value or a malformed duration."""
    if text in {"", NEVER}:
        return None
    try:
        seconds = duration.parse(text)
    except duration.DurationError:
        seconds = -1
    if seconds < 0:
        inventory.report(
            obj,
            f"{field} is {truncate_text(text)!r}, treated as Never: expected a duration such as "
            "1h30m",
        )
        return None
    return ceil(seconds)


def _deadline_annotation(
    inventory: Inventory, obj: Object, spec: karpenter_v1.NodeClaimSpec
) -> dict[str, str]:
    text = spec.termination_grace_period
    is_set = _parse_seconds(inventory, obj, "terminationGracePeriod", text) is not None
    return {names.DRAIN_DEADLINE: text} if is_set else {}


def convert_node_pool(
    inventory: Inventory, pool: karpenter_v1.NodePool, types: Sequence[InstanceType]
) -> Provisioner:
    """Convert a NodePool, reporting unsupported fields to ``inventory``."""
    template, disruption = pool.spec.template, pool.spec.disruption
    _report_unsupported(inventory, pool)
    after_s = _parse_seconds(inventory, pool, "consolidateAfter", disruption.consolidate_after)
    is_off = after_s is None or pool.spec.replicas is not None
    policy = NEVER if is_off else disruption.consolidation_policy
    expire_after = template.spec.expire_after or disruption.expire_after
    ref = _convert_template_ref(template.spec.node_class_ref)
    node_class = None if ref.kind else inventory.objects["EC2NodeClass"].get(("", ref.name))
    requirements, labels = _convert_requirements(inventory, pool, types)
    spec = ProvisionerSpec(
        annotations=template.metadata.annotations
        | _deadline_annotation(inventory, pool, template.spec),
        taints=template.spec.taints,
        startup_taints=template.spec.startup_taints,
        requirements=requirements,
        kubelet_configuration=template.spec.kubelet or (node_class and node_class.spec.kubelet),
        provider_ref=ref,
        ttl_seconds_after_empty=after_s if policy == WHEN_EMPTY else None,
        ttl_seconds_until_expired=_parse_seconds(inventory, pool, "expireAfter", expire_after),
        limits=_convert_limits(inventory, pool),
        weight=pool.spec.weight,
        consolidation=Consolidation(enabled=policy in CONSOLIDATING_POLICIES),
    )
    annotations = {
        names.CONVERTED_FROM: names.FROM_NODE_POOL,
        names.BUDGETS: msgspec.json.encode(disruption.budgets).decode(),
        **_limit_annotations(inventory, pool, types),
    }
    if after_s:
        annotations[names.CONSOLIDATE_AFTER] = disruption.consolidate_after
    meta = replace(pool.metadata, name=_provisioner_name(inventory, pool.name))
    converted = with_annotations(Provisioner(metadata=meta, spec=spec), annotations)
    labels |= template.metadata.labels | _class_labels(template.spec.node_class_ref)
    return with_node_labels(converted, labels | {names.NODE_POOL: pool.name})


def _class_labels(ref: TemplateRef) -> dict[str, str]:
    """The labels that a node gets from its node class."""
    if ref.kind == karpenter_v1.AUTO_MODE_CLASSES.kind:
        return {names.AUTO_MODE_CLASS: ref.name, names.COMPUTE_TYPE: names.AUTO_MODE}
    return {names.EC2_NODE_CLASS: ref.name} if ref.kind == karpenter_v1.NODE_CLASSES.kind else {}


def _report_unsupported(inventory: Inventory, pool: karpenter_v1.NodePool) -> None:
    policy = pool.spec.disruption.consolidation_policy
    if policy == "Balanced":
        inventory.report(
            pool, "consolidationPolicy Balanced is planned as WhenEmptyOrUnderutilized"
        )
    elif policy not in {WHEN_EMPTY, *CONSOLIDATING_POLICIES}:
        inventory.report(
            pool, f"consolidationPolicy {truncate_text(policy)!r} is unknown: consolidation is off"
        )


def _limit_annotations(
    inventory: Inventory, pool: karpenter_v1.NodePool, types: Sequence[InstanceType]
) -> dict[str, str]:
    """Express ``minValues`` and ``limits.nodes`` as annotations."""
    pairs = []
    for req in (req for req in pool.spec.template.spec.requirements if req.min_values):
        if get_label_values(types, key := names.normalize_label(req.key)):
            pairs.append(f"{key}={req.min_values}")
        else:
            inventory.report(
                pool, f"minValues of {truncate_text(key)} is not applied: no known type has it"
            )
    annotations = {names.MIN_VALUES: ",".join(pairs)} if pairs else {}
    if (limit := pool.spec.limits.get("nodes")) is not None:
        try:
            max_nodes = resources.parse_resources({"nodes": limit})["nodes"]
        except QuantityError:
            max_nodes = 0
            inventory.report(
                pool,
                f"limits.nodes is {truncate_text(str(limit))!r}, treated as 0: expected a number",
            )
        annotations[names.MAX_NODES] = str(max_nodes)
    return annotations


def _convert_limits(inventory: Inventory, pool: karpenter_v1.NodePool) -> Limits | None:
    limits = {name: amount for name, amount in pool.spec.limits.items() if name != "nodes"}
    if pool.spec.replicas is not None:
        # A static pool replaces its own nodes, and does not grow for other pods.
        nodes = (node for node in inventory.sorted(kinds.NODES) if _pool_name(node) == pool.name)
        cpu = sum(effective_capacity(node, None).get(resources.CPU, 0) for node in nodes)
        limits[resources.CPU] = resources.render_amount(resources.CPU, cpu)
    return Limits(resources=limits) if limits else None


def _convert_template_ref(ref: TemplateRef) -> TemplateRef:
    return TemplateRef(name=ref.name) if ref.kind in {"", karpenter_v1.NODE_CLASSES.kind} else ref


def _convert_requirement(req: NodeSelectorRequirement) -> NodeSelectorRequirement:
    """Rewrite Gte and Lte, which v1alpha5 lacks, as Gt, Lt or Exists."""
    bound = requirement.parse_int(req.values[0]) if len(req.values) == 1 else None
    if bound is not None and req.operator == requirement.LESS_OR_EQUAL:
        return NodeSelectorRequirement(req.key, requirement.LESS, (str(bound + 1),))
    if bound == 0 and req.operator == requirement.GREATER_OR_EQUAL:
        return NodeSelectorRequirement(req.key, requirement.EXISTS)
    if bound is not None and req.operator == requirement.GREATER_OR_EQUAL:
        return NodeSelectorRequirement(req.key, requirement.GREATER, (str(bound - 1),))
    return NodeSelectorRequirement(req.key, req.operator, req.values)


def _is_restricted(req: NodeSelectorRequirement) -> bool:
    return bool(names.check_restricted_label(names.normalize_label(req.key)))


def _is_unmodelled(key: str, types: Sequence[InstanceType]) -> bool:
    """Return True for a cloud provider's label whose value on a new node unmoor cannot predict."""
    domain = names.label_domain(key)
    is_provider_label = domain.startswith("karpenter.") and domain != names.KARPENTER_GROUP
    is_provider_label = is_provider_label or key.startswith(names.AUTO_MODE_LABEL_PREFIX)
    if not is_provider_label or key in names.PROVIDER_LABELS:
        return False
    return bool(names.check_restricted_label(key)) or any(key not in t.labels for t in types)


def _types_known_to_satisfy(
    inventory: Inventory,
    pool: karpenter_v1.NodePool,
    parsed: Requirement,
    types: Sequence[InstanceType],
) -> tuple[str, ...]:
    """Return the names of the instance types that are known to satisfy ``parsed``.

    A type is judged by its own label if it has one, else by the pool's nodes of that type.
    """
    nodes = (node for node in inventory.objects["Node"].values() if _pool_name(node) == pool.name)
    labelled = (node.metadata.labels for node in nodes)
    matching_types = {
        labels.get(names.INSTANCE_TYPE)
        for labels in labelled
        if parsed.allows(labels.get(parsed.key))
    }
    may_lack = parsed.may_be_absent and not names.is_instance_type_label(parsed.key)
    return tuple(
        t.name
        for t in types
        if (
            parsed.allows(t.labels[parsed.key])
            if parsed.key in t.labels
            else may_lack or t.name in matching_types
        )
    )


def _convert_requirements(
    inventory: Inventory, pool: karpenter_v1.NodePool, types: Sequence[InstanceType]
) -> tuple[tuple[NodeSelectorRequirement, ...], dict[str, str]]:
    """Return a NodePool's requirements in v1alpha5 form, and the labels that they give new nodes.

    A requirement on a key that v1alpha5 does not allow becomes a list of instance types, or a
    label.
    """
    kept, labels = [], {}
    implied_labels = _class_labels(pool.spec.template.spec.node_class_ref) | _EC2_DEFAULT_LABELS
    for req in map(_convert_requirement, pool.spec.template.spec.requirements):
        try:
            parsed = Requirement.parse(req.key, req.operator, req.values)
        except RequirementError:
            parsed = None  # validation of the Provisioner reports it
        if (
            parsed is not None
            and parsed.allows(implied_labels.get(req.key))
            and req.key in implied_labels
        ):
            labels[req.key] = implied_labels[req.key]
        elif parsed is not None and _is_unmodelled(req.key, types):
            values = _types_known_to_satisfy(inventory, pool, parsed, types) or ("none",)
            if set(values) != {instance_type.name for instance_type in types}:
                kept.append(NodeSelectorRequirement(names.INSTANCE_TYPE, requirement.IN, values))
            labels |= {req.key: parsed.only_value} if parsed.only_value is not None else {}
            inventory.report(pool, f"{req}: only instance types known to satisfy it are launched")
        elif parsed is None or not _is_restricted(req):
            kept.append(req)
        elif parsed.only_value is not None:
            labels[req.key] = parsed.only_value
        else:
            inventory.report(pool, f"{req}: replacements are planned without this label")
    return tuple(kept), labels


def _convert_node_claim(
    inventory: Inventory, claim: karpenter_v1.NodeClaim, store: Store
) -> Machine:
    spec, status = claim.spec, claim.status
    owner = _provisioner_name(inventory, _pool_name(claim))
    annotations = {names.CONVERTED_FROM: names.FROM_NODE_POOL} | _deadline_annotation(
        inventory, claim, spec
    )
    if (event := status.last_pod_event_time or claim.metadata.creation_timestamp) is not None:
        annotations[names.LAST_POD_EVENT] = rfc3339(event)
    ttl_s = _parse_seconds(inventory, claim, "expireAfter", spec.expire_after)
    pool = store.provisioner(owner)
    if spec.expire_after and pool is not None and ttl_s != pool.spec.ttl_seconds_until_expired:
        annotations[names.EXPIRE_AFTER] = NEVER if ttl_s is None else spec.expire_after
    conditions = (c for c in status.conditions if c.type in _CONDITION_TYPES)
    allowed = (req for req in spec.requirements if not _is_restricted(req))
    converted = Machine(
        metadata=claim.metadata,
        spec=MachineSpec(
            taints=spec.taints,
            startup_taints=spec.startup_taints,
            requirements=tuple(map(_convert_requirement, allowed)),
            resources=spec.resources,
            kubelet=spec.kubelet,
            machine_template_ref=_convert_template_ref(spec.node_class_ref),
        ),
        status=MachineStatus(
            node_name=status.node_name,
            provider_id=status.provider_id,
            capacity=status.capacity,
            allocatable=status.allocatable,
            conditions=tuple(replace(c, type=_CONDITION_TYPES[c.type]) for c in conditions),
        ),
    )
    labels = {**claim.metadata.labels, names.PROVISIONER_NAME: owner}
    return with_meta(with_annotations(converted, annotations), labels=labels)


def _convert_node_class(node_class: karpenter_v1.EC2NodeClass) -> AWSNodeTemplate:
    spec, status = node_class.spec, node_class.status
    # Windows2025 differs from Windows2022 only in its build label, which is imported separately.
    alias, family = spec.alias, spec.family.replace("windows2025", "windows2022")
    fields = {name: getattr(spec, name) for name in AWSNodeTemplateSpec.__struct_fields__}
    fields["ami_family"] = next((f for f in AMI_FAMILIES if f.lower() == family), None)
    for name, terms, resolved in (
        ("subnet_selector", spec.subnet_selector_terms, status.subnets),
        ("security_group_selector", spec.security_group_selector_terms, status.security_groups),
        ("ami_selector", () if alias else spec.ami_selector_terms, status.amis),
    ):
        fields[name] = _convert_selector(terms, (item.id for item in resolved or ()))
    fields["block_device_mappings"] = tuple(
        BlockDeviceMapping(m.device_name, m.ebs) for m in spec.block_device_mappings
    )
    return AWSNodeTemplate(
        metadata=replace(node_class.metadata, finalizers=()),
        spec=AWSNodeTemplateSpec(**fields),
        status=AWSNodeTemplateStatus(status.subnets, status.security_groups, status.amis),
    )


def _convert_selector(
    terms: Sequence[karpenter_v1.SelectorTerm], resolved: Iterable[str]
) -> dict[str, str]:
    """Convert selector terms to a v1alpha1 selector.

    That selector has no OR, so several terms become the list of IDs that they resolved to.
    """
    if not terms:
        return {}
    ids = sorted({*resolved, *(term.id for term in terms)} - {""})
    if ids and (len(terms) > 1 or not terms[0].tags):
        return {"aws-ids": ",".join(ids)}
    return terms[0].tags or {"Name": terms[0].name or "*"}
