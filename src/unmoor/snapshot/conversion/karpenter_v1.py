"""Prepares the NodePools, NodeClaims and EC2NodeClasses of a cluster for a plan.

Fields that a plan cannot honor are reported, and a malformed value never causes a
node to be removed.

Karpenter's Drifted conditions are kept, and a pool without a Ready condition counts as Ready. A
node without a NodeClaim stays, unless the input has no NodeClaims at all.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from unmoor.engine.scheduling.min_values import get_label_values
from unmoor.model import karpenter_v1, kinds, names, requirement
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import Object, with_meta
from unmoor.model.core.workload import TemplateMeta
from unmoor.model.karpenter.ignored_fields import (
    describe_ignored_values,
    describe_unsupported_fields,
)
from unmoor.model.karpenter.node_claim import (
    NEVER,
    NodeClaim,
    NodeClaimRequirement,
    NodeClaimSpec,
    NodeClassRef,
    parse_seconds,
)
from unmoor.model.karpenter.node_pool import (
    NODES_LIMIT,
    NodeClaimTemplate,
    NodePool,
    NodePoolSpec,
    WrittenTemplate,
)
from unmoor.model.label_aliases import find_aliases, translate
from unmoor.model.quantity import is_quantity
from unmoor.model.requirement import (
    NodeSelectorRequirement,
    Requirement,
    RequirementError,
    Requirements,
)
from unmoor.model.resources import CPU
from unmoor.model.validation import truncate_text
from unmoor.runtime.cache.store import Store
from unmoor.snapshot.completeness import has_only_manifests
from unmoor.snapshot.conversion.adoption import adopt, adopt_node, overwrite, with_pool_label
from unmoor.snapshot.types import Inventory

CLASS_SUFFIX = ".ec2nodeclass"
_NO_NODE_CLAIM = (
    "it has no NodeClaim, so neither Karpenter nor unmoor disrupts it; check whether its instance "
    "has leaked, or add the missing NodeClaim to the input"
)


def convert(inventory: Inventory, store: Store, types: Sequence[InstanceType]) -> None:
    """Add the converted objects to the store, and adopt every node that Karpenter manages."""
    for node_class in inventory.sorted(kinds.NODE_CLASSES):
        for problem in describe_unsupported_fields(node_class):
            inventory.report(node_class, problem)
        spec = node_class.spec
        if not (spec.role or spec.instance_profile):  # The dumps of 0.1.0 omit the role.
            spec = replace(spec, role="unknown")
        name = _class_name(inventory, node_class.name)
        overwrite(store, with_meta(replace(node_class, spec=spec), name=name))
    for pool in inventory.sorted(kinds.NODE_POOLS):
        overwrite(store, convert_node_pool(inventory, pool, types))
    for node_claim in inventory.sorted(kinds.MACHINES):
        adopt(store, kinds.to_core(node_claim))
    for claim in inventory.sorted(kinds.NODE_CLAIMS):
        adopt(store, _convert_node_claim(inventory, claim, store))
    for node in store.sorted(kinds.NODES):
        owner = store.node_pool(_node_pool_name(inventory, _pool_name(node)) or node.node_pool_name)
        if owner is None or store.node_claims_by_provider_id(node.provider_id):
            continue
        if _pool_name(node) and inventory.objects["NodeClaim"]:
            inventory.report(node, _NO_NODE_CLAIM)
        else:
            adopt_node(store, node, owner)


def _pool_name(obj: Object) -> str:
    return obj.metadata.labels.get(names.NODE_POOL, "")


def _node_pool_name(inventory: Inventory, pool: str) -> str:
    """Return the name of a NodePool in the view, with a suffix if a Provisioner has that name.

    During a migration, a Provisioner and a NodePool are often both called "default".
    """
    return f"{pool}.nodepool" if ("", pool) in inventory.objects["Provisioner"] else pool


def _class_name(inventory: Inventory, name: str) -> str:
    """Return the name of an EC2NodeClass in the view, with a suffix if a node template has it."""
    is_taken = ("", name) in inventory.objects[kinds.NODE_TEMPLATES.kind]
    return f"{name}{CLASS_SUFFIX}" if is_taken else name


def _check_duration(inventory: Inventory, obj: Object, field: str, text: str) -> str:
    """Return the value of a duration field, or "Never" after reporting a malformed one."""
    seconds = parse_seconds(text)
    if text in {"", NEVER} or (seconds is not None and seconds >= 0):
        return text
    inventory.report(
        obj,
        f"{field} is {truncate_text(text)!r}, treated as Never; use a duration such as 1h30m",
    )
    return NEVER


def _check_durations(inventory: Inventory, obj: Object, spec: NodeClaimSpec) -> NodeClaimSpec:
    grace = _check_duration(inventory, obj, "terminationGracePeriod", spec.termination_grace_period)
    expiry = _check_duration(inventory, obj, "expireAfter", spec.expire_after)
    return replace(spec, termination_grace_period=grace, expire_after=expiry)


def convert_node_pool(
    inventory: Inventory, pool: NodePool, types: Sequence[InstanceType]
) -> NodePool:
    """Return a NodePool as a plan uses it, reporting unsupported fields to ``inventory``."""
    template, disruption, ref = pool.spec.template, pool.spec.disruption, pool.node_class_ref
    for problem in describe_ignored_values(pool):
        inventory.report(pool, problem)
    after = _check_duration(inventory, pool, "consolidateAfter", disruption.consolidate_after)
    requirements, labels = _convert_requirements(inventory, pool, types)
    labels |= template.metadata.labels | _class_labels(ref) | {names.NODE_POOL: pool.name}
    if (name := _node_pool_name(inventory, pool.name)) != pool.name:
        labels[names.PROVISIONER_NAME] = name
    if (
        ref is not None
        and pool.is_aws
        and (class_name := _class_name(inventory, ref.name)) != ref.name
    ):
        ref = NodeClassRef(name=class_name, kind=ref.kind)  # Without a group, it gives no label.
    claim_spec = replace(
        template.spec,
        requirements=requirements,
        node_class_ref=ref,
        expire_after=pool.expire_after,
    )
    spec = NodePoolSpec(
        NodeClaimTemplate(
            TemplateMeta(labels, template.metadata.annotations),
            _check_durations(inventory, pool, claim_spec),
        ),
        replace(disruption, consolidate_after=after),
        _convert_limits(inventory, pool),
        pool.spec.weight,
        pool.spec.replicas,
    )
    status = replace(pool.status, resources={})  # A plan computes the usage itself.
    return NodePool(
        metadata=replace(pool.metadata, name=name),
        spec=spec,
        status=status,
        unknown_fields=pool.unknown_fields,
        # A plan must compute the same rollout revision as the controller beside Karpenter.
        written=WrittenTemplate(template),
    )


def _class_labels(ref: NodeClassRef | None) -> dict[str, str]:
    """The labels that a node gets from its node class."""
    if ref is None:
        return {}
    if ref.kind == karpenter_v1.AUTO_MODE_CLASSES.kind:
        return {names.AUTO_MODE_CLASS: ref.name, names.COMPUTE_TYPE: names.AUTO_MODE}
    return {names.EC2_NODE_CLASS: ref.name} if ref.kind == kinds.NODE_CLASSES.kind else {}


def _convert_limits(inventory: Inventory, pool: NodePool) -> dict[str, str | int | float]:
    limits = dict(pool.spec.limits)
    if (limit := limits.get(NODES_LIMIT)) is not None and not is_quantity(limit):
        inventory.report(
            pool, f"limits.nodes is {truncate_text(str(limit))!r}, treated as 0: expected a number"
        )
    return limits


def _check_min_values(
    inventory: Inventory, pool: NodePool, req: NodeClaimRequirement, types: Sequence[InstanceType]
) -> NodeClaimRequirement:
    """Remove ``minValues`` from a requirement on a label that no known instance type has."""
    if not req.min_values or get_label_values(types, key := names.normalize_label(req.key)):
        return req
    inventory.report(
        pool, f"minValues of {truncate_text(key)} is not applied: no known type has it"
    )
    return replace(req, min_values=None)


def _is_restricted(req: NodeSelectorRequirement) -> bool:
    return bool(names.check_restricted_label(names.normalize_label(req.key)))


def _is_unmodelled(key: str, types: Sequence[InstanceType]) -> bool:
    """Return True for a cloud provider's label whose value on a new node unmoor cannot predict."""
    domain = names.label_domain(key)
    is_provider_label = domain.startswith("karpenter.") and domain != names.KARPENTER_GROUP
    is_provider_label = is_provider_label or names.is_instance_type_label(key)
    if not is_provider_label or key in names.PROVIDER_LABELS:
        return False
    return bool(names.check_restricted_label(key)) or any(key not in t.labels for t in types)


def _types_known_to_satisfy(
    inventory: Inventory,
    pool: NodePool,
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
    if names.is_cpu_count_label(parsed.key):
        return tuple(t.name for t in types if parsed.allows(str(t.capacity.get(CPU, 0) // 1000)))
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


def _convert_tenancy(
    inventory: Inventory, pool: NodePool
) -> tuple[list[NodeClaimRequirement], dict[str, str]]:
    """Return the tenancies of the pool's new nodes as a requirement, or as a label if there is one.

    Without a requirement, pods may select either. Older providers reject the label, so it is then
    used only as far as the pool's nodes have it.
    """
    key, template = names.INSTANCE_TENANCY, pool.spec.template
    written = [req for req in template.spec.requirements if req.key == key]
    try:
        allowed = set(filter(Requirements.from_api(written).get(key).allows, names.TENANCIES))
    except RequirementError:
        return written, {}  # Validation of the pool reports it.
    if not written:
        nodes = (n for n in inventory.objects["Node"].values() if _pool_name(n) == pool.name)
        seen = allowed.intersection(node.metadata.labels.get(key) for node in nodes)
        allowed = seen and seen | {names.DEFAULT_TENANCY}
    if len(allowed) == 1:
        return [], {key: allowed.pop()}
    # NotIn without values lets pods choose, and does not drift a node that lacks the label.
    return [NodeClaimRequirement(key, requirement.NOT_IN, ())] if allowed else written, {}


def _convert_requirements(
    inventory: Inventory, pool: NodePool, types: Sequence[InstanceType]
) -> tuple[tuple[NodeClaimRequirement, ...], dict[str, str]]:
    """Return the requirements that a plan can evaluate, and the labels that the others give.

    A requirement on a label that unmoor does not model becomes a list of instance types, or a
    label.
    """
    kept, labels = _convert_tenancy(inventory, pool)
    implied_labels = _class_labels(pool.spec.template.spec.node_class_ref)
    aliases = find_aliases(inventory.objects["Node"].values())
    # Manifests do not show which region the cluster is in.
    skipped = {names.INSTANCE_TENANCY, *([names.REGION] if has_only_manifests(inventory) else [])}
    for written in (req for req in pool.spec.template.spec.requirements if req.key not in skipped):
        req = _check_min_values(inventory, pool, translate(written, aliases), types)
        try:
            parsed = Requirement.parse(req.key, req.operator, req.values)
        except RequirementError:
            parsed = None  # Validation of the pool reports it.
        if (
            parsed is not None
            and parsed.allows(implied_labels.get(req.key))
            and req.key in implied_labels
        ):
            labels[req.key] = implied_labels[req.key]
        elif parsed is not None and _is_unmodelled(req.key, types):
            values = _types_known_to_satisfy(inventory, pool, parsed, types) or ("none",)
            if set(values) != {instance_type.name for instance_type in types}:
                kept.append(NodeClaimRequirement(names.INSTANCE_TYPE, requirement.IN, values))
            if "/capacity-reservation-" in req.key and not parsed.may_be_absent:
                kept.append(
                    NodeClaimRequirement(names.CAPACITY_TYPE, requirement.IN, (names.RESERVED,))
                )
            if req.min_values:  # NotIn without values allows everything.
                kept.append(replace(req, operator=requirement.NOT_IN, values=()))
            labels |= {req.key: parsed.only_value} if parsed.only_value is not None else {}
            inventory.report(pool, f"{req}: only instance types known to satisfy it are launched")
        elif parsed is None or not _is_restricted(req):
            kept.append(req)
        elif parsed.only_value is not None:
            labels[req.key] = parsed.only_value
        else:
            inventory.report(pool, f"{req}: replacements are planned without this label")
    return tuple(kept), labels


def _convert_node_claim(inventory: Inventory, claim: NodeClaim, store: Store) -> NodeClaim:
    owner = _node_pool_name(inventory, _pool_name(claim))
    allowed = tuple(req for req in claim.spec.requirements if not _is_restricted(req))
    spec = _check_durations(inventory, claim, replace(claim.spec, requirements=allowed))
    pool = store.node_pool(owner)
    if pool is not None and parse_seconds(spec.expire_after) == pool.expire_after_s:
        spec = replace(spec, expire_after="")  # An edit of the pool then applies to the claim too.
    event = claim.status.last_pod_event_time or claim.metadata.creation_timestamp
    status = replace(claim.status, last_pod_event_time=event)
    return with_pool_label(NodeClaim(metadata=claim.metadata, spec=spec, status=status), owner)
