"""Derives the properties of each pool's new nodes from a plan's input.

The sources are the status of its node class, the NodeClass of EKS Auto Mode, and its own nodes.

The subnets and images in the status restrict the zones and the types. A pool launches nothing if
its class is missing, terminating or not Ready, or has an empty list in its status. The setting
``aws.reservedENIs`` overrides the number that the nodes show.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import cycle

import msgspec
from msgspec.structs import replace

from unmoor.engine import node_classes
from unmoor.engine.snapshot.state_node import effective_capacity
from unmoor.model import karpenter_v1, kinds, names, quantity, resources
from unmoor.model.cloudprovider import node_model
from unmoor.model.cloudprovider.ec2_capacity import GIB
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import find_condition, with_annotations
from unmoor.model.core.node import Node
from unmoor.model.karpenter import launch_config
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.discovery import Selection
from unmoor.model.karpenter.ec2 import Subnet
from unmoor.model.karpenter.launch_config import WINDOWS_BUILDS, ImportedNodeClass, LaunchConfig
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, READY
from unmoor.model.karpenter.node_class import NodeClass, check_kubelet
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.karpenter.node_template import AWSNodeTemplateStatus
from unmoor.model.requirement import IN
from unmoor.model.resources import CPU, EPHEMERAL_STORAGE, MEMORY, PODS
from unmoor.model.state.snapshot import View
from unmoor.model.validation import ErrorList, truncate_text
from unmoor.policy.repair.node_health import is_broken
from unmoor.snapshot import capacity_reservations, completeness, instance_types, node_sizes
from unmoor.snapshot.conversion.karpenter_v1 import CLASS_SUFFIX
from unmoor.snapshot.types import Inventory

AUTO_MODE_DISK_BYTES = 80 * GIB
_AWS_ZONE = re.compile(
    r"([a-z]{2}(?:-gov)?-(?:central|north|south|(?:north|south)?(?:east|west))-[0-9])"
    r"(?:[a-f]|-[a-z]{3}-[0-9][a-f])"
)
"""Matches the name of an availability zone or a Local Zone, and captures its region."""


def list_subnets(inventory: Inventory) -> Iterator[Subnet]:
    """Yield the subnets in the status of every node class, and those that are assumed."""
    for pool in inventory.sorted(kinds.NODE_POOLS):
        yield from _assume_subnets(inventory, pool)
    for kind in (kinds.NODE_TEMPLATES.kind, kinds.NODE_CLASSES.kind):
        for template in inventory.objects[kind].values():
            yield from template.status.subnets or ()


def _list_node_zones(inventory: Inventory) -> set[str]:
    nodes = inventory.objects["Node"].values()
    return {node.metadata.labels.get(names.ZONE, "") for node in nodes} - {""}


def _list_required(pool: NodePool, label: str) -> set[str]:
    requirements = (req for req in pool.spec.template.spec.requirements if req.operator == IN)
    return {
        v for req in requirements if names.normalize_label(req.key) == label for v in req.values
    }


def _assume_subnets(inventory: Inventory, pool: NodePool) -> list[Subnet]:
    """In manifests, nothing maps zone IDs to names, so any mapping is assumed."""
    zones = _assume_zones(inventory, pool)
    zone_ids = sorted(_list_required(pool, names.ZONE_ID))
    if zone_ids and completeness.has_only_manifests(inventory):
        pairs = zip(zones or zone_ids, cycle(zone_ids))
        return [Subnet(zone=zone, zone_id=zone_id) for zone, zone_id in pairs]
    return [Subnet(zone=zone) for zone in zones]


def _assume_zones(inventory: Inventory, pool: NodePool) -> list[str]:
    """Return the zones of a pool that requires only zones about which the input says nothing.

    Such zones are unknown, not wrong, unless they are misspelt or in another region than the nodes.
    """
    ref = pool.node_class_ref
    node_class = inventory.objects[kinds.NODE_CLASSES.kind].get(("", ref.name if ref else ""))
    named = _list_required(pool, names.ZONE)
    if not named or (node_class and node_class.status.subnets):
        return []
    if named & (known := _list_node_zones(inventory)):
        return []
    regions = {match[1] for match in map(_AWS_ZONE.fullmatch, known) if match}
    matches = filter(None, map(_AWS_ZONE.fullmatch, sorted(named)))
    return [match[0] for match in matches if not known or match[1] in regions]


def describe_assumed_zones(inventory: Inventory) -> Iterator[str]:
    if not inventory.objects["Node"]:
        return
    for pool in inventory.sorted(kinds.NODE_POOLS):
        if zones := _assume_zones(inventory, pool):
            yield (
                f"{pool.display_name} is assumed to have subnets in {', '.join(zones)}: no node "
                "runs there, and the input does not list the subnets of its node class"
            )


def annotate(
    inventory: Inventory, view: View, node_pool: NodePool, types: Sequence[InstanceType]
) -> NodePool:
    """Annotate the NodePool with its node class data. ``view`` has the adopted nodes."""
    nodes = _list_nodes(view, node_pool)
    imported = _from_class(inventory, view, node_pool, nodes)
    template = node_classes.find_template(view, node_pool)
    converted = launch_config.from_node_pool(_with_imported(node_pool, imported), template)
    if not any(subnet.zone for subnet in (imported.selection or Selection()).subnets):
        imported = _restrict_to_node_zones(inventory, node_pool, imported)
    by_name = {instance_type.name: instance_type for instance_type in types}
    is_disk_unknown = template is None or converted.launch_template or _has_snapshot(converted)
    if is_disk_unknown and not imported.disk_bytes:
        default = AUTO_MODE_DISK_BYTES if imported.is_auto_mode else 0
        working = [node for node in nodes if not is_broken(node, node_pool)] or nodes
        imported = replace(imported, disk_bytes=_smallest_disk(working, by_name) or default)
    if converted.is_windows and not imported.windows_build:
        builds = {node.metadata.labels.get(names.WINDOWS_BUILD, "") for node in nodes}
        if converted.ami_family not in WINDOWS_BUILDS and len(builds) == 1:
            imported = replace(imported, windows_build=builds.pop())
    has_pod_eni = any(names.POD_ENI in node.status.allocatable for node in nodes)
    limits = node_classes.reported_volume_limits(view, nodes)
    sizes = capacity_reservations.get_usable_sizes(template, types)
    imported = replace(imported, has_pod_eni=has_pod_eni, volume_limits=limits, reservations=sizes)
    imported = replace(imported, reserved_enis=_derive_reserved_enis(view, node_pool, by_name))
    converted = replace(converted, imported=imported)
    measured = _measure_allocatable(view, node_pool, converted, nodes, by_name)
    return _with_imported(
        node_pool, replace(imported, allocatable=measured, sizing=converted.sizing)
    )


def _list_nodes(view: View, pool: NodePool) -> list[Node]:
    claims = view.node_claims_launched_by(pool.name)
    return [node for claim in claims for node in view.nodes_by_provider_id(claim.provider_id)]


def _derive_reserved_enis(view: View, pool: NodePool, types: Mapping[str, InstanceType]) -> int:
    """Return Karpenter's RESERVED_ENIS, as the pod limits of the pool's nodes show it.

    It applies to the whole cluster, so the other pools stand in for one that has no nodes.
    """
    has_nodes = bool(view.node_claims_launched_by(pool.name))
    counts = [0]
    for source in [pool] if has_nodes else view.sorted(kinds.NODE_POOLS):
        config = launch_config.from_node_pool(source, node_classes.find_template(view, source))
        if PODS not in _configured_resources(config):
            for node in _list_nodes(view, source):
                listed = types.get(node.metadata.labels.get(names.INSTANCE_TYPE, ""))
                if listed and listed.data_sheet and not is_broken(node, source):
                    counts.append(node_sizes.count_reserved_enis(node, listed.data_sheet.network))
    return max(counts)


def annotate_unread(inventory: Inventory, node_pool: NodePool) -> NodePool:
    """If the input has no NodeClasses at all, assume that the NodePool's template is usable.

    This applies to clusters that unmoor manages.
    """
    kind = kinds.served_as(kinds.NODE_TEMPLATES.kind, node_pool.api).kind
    if _was_read(inventory, kind) or node_pool.inline_provider is not None:
        return node_pool
    return _with_imported(node_pool, ImportedNodeClass(is_trusted=True))


def describe_unusable_pools(view: View) -> Iterator[str]:
    """Yield a note for each pool that is not ready, or whose node class keeps it from launching."""
    for pool in view.sorted(kinds.NODE_POOLS):
        resolved_class = node_classes.for_node_pool(view, pool)
        if resolved_class.problem:
            pool_name = f"{pool.origin} {pool.name}"
            yield (
                f"{pool_name} launches no nodes: {resolved_class.problem}; {resolved_class.remedy}"
            )
        elif pool.readiness_problem:
            yield f"{pool.display_name} launches no nodes: {pool.readiness_problem}"


def _with_imported(node_pool: NodePool, imported: ImportedNodeClass) -> NodePool:
    text = msgspec.json.encode(imported, order="sorted").decode()
    return with_annotations(node_pool, {names.NODE_CLASS: text})


def _was_read(inventory: Inventory, kind: str) -> bool:
    return kind in inventory.listed or bool(inventory.objects[kind])


def _from_class(
    inventory: Inventory, view: View, node_pool: NodePool, nodes: Sequence[Node]
) -> ImportedNodeClass:
    ref = node_pool.node_class_ref
    if node_pool.origin is Origin.NODE_GROUP:
        modes = {node.metadata.labels.get(names.COMPUTE_TYPE) for node in nodes}
        return ImportedNodeClass(is_trusted=True, is_auto_mode=modes == {names.AUTO_MODE})
    if node_pool.origin is Origin.PROVISIONER or ref is None:
        template = node_classes.find_template(view, node_pool)
        if template is None:
            return ImportedNodeClass(is_trusted=not _was_read(inventory, kinds.NODE_TEMPLATES.kind))
        return ImportedNodeClass(selection=_selection_from_status(template.status))
    if ref.kind == karpenter_v1.AUTO_MODE_CLASSES.kind:
        return _from_auto_mode(inventory, ref.name)
    return (
        _from_ec2(inventory, ref.name) if node_pool.is_aws else ImportedNodeClass(is_trusted=True)
    )


def _from_ec2(inventory: Inventory, name: str) -> ImportedNodeClass:
    kind, name = kinds.NODE_CLASSES.kind, name.removesuffix(CLASS_SUFFIX)
    ec2_class: NodeClass | None = inventory.objects[kind].get(("", name))
    if ec2_class is None:
        return ImportedNodeClass(is_trusted=True, problem=_missing_problem(inventory, kind, name))
    spec, status = ec2_class.spec, ec2_class.status
    kubelet_errors = ErrorList(ec2_class.subject)
    check_kubelet(kubelet_errors, spec)
    problems = [
        _readiness_problem(ec2_class),
        *(error.cause for error in kubelet_errors.errors),
        *(
            f"status.{field} is empty"
            for field, listed in (
                ("subnets", status.subnets),
                ("securityGroups", status.security_groups),
                ("amis", status.amis),
            )
            if listed == ()
        ),
        *(
            _size_problem(f"spec.blockDeviceMappings[{index}].ebs.volumeSize", m.ebs.volume_size)
            for index, m in enumerate(spec.block_device_mappings)
            if m.ebs is not None
        ),
    ]
    problem = next(filter(None, problems), "")
    return ImportedNodeClass(
        is_trusted=True,
        problem=problem and f"ec2nodeclass/{name}: {problem}",
        selection=_selection_from_status(status),
    )


def _from_auto_mode(inventory: Inventory, name: str) -> ImportedNodeClass:
    kind = karpenter_v1.AUTO_MODE_CLASSES.kind
    auto_class: karpenter_v1.AutoModeClass | None = inventory.objects[kind].get(("", name))
    if auto_class is None:
        return ImportedNodeClass(
            is_trusted=True, is_auto_mode=True, problem=_missing_problem(inventory, kind, name)
        )
    size = auto_class.spec.ephemeral_storage.size or AUTO_MODE_DISK_BYTES
    problem = _readiness_problem(auto_class) or _size_problem("spec.ephemeralStorage.size", size)
    return ImportedNodeClass(
        is_trusted=True,
        is_auto_mode=True,
        problem=problem and f"nodeclass/{name}: {problem}",
        disk_bytes=0 if problem else resources.parse_amount(EPHEMERAL_STORAGE, size),
    )


def _missing_problem(inventory: Inventory, kind: str, name: str) -> str:
    """Return a "does not exist" message if the node class is known to be missing, else "".

    A class that cannot be decoded is not missing: it is reported as skipped, and defaults apply.
    """
    is_broken = any((b.ref.kind, b.ref.name) == (kind, name) for b in inventory.broken)
    is_missing = _was_read(inventory, kind) and not is_broken
    return f"{kind.lower()}/{name} does not exist" if is_missing else ""


def _readiness_problem(obj: NodeClass | karpenter_v1.AutoModeClass) -> str:
    if obj.is_deleting:
        return "it is being deleted"
    ready = find_condition(obj.status.conditions, READY)
    if ready is None or ready.is_true:
        return ""
    return f"it is not ready ({truncate_text(ready.reason)})" if ready.reason else "it is not ready"


def _size_problem(field: str, size: str | float | None) -> str:
    if size is None or (quantity.is_quantity(size) and quantity.parse(size) > 0):
        return ""
    return f"{field} is {truncate_text(str(size))!r}, which is not a size"


def _selection_from_status(status: AWSNodeTemplateStatus) -> Selection | None:
    if not status.subnets and not status.amis:
        return None
    return Selection(subnets=status.subnets or (), images=status.amis or ())


def _restrict_to_node_zones(
    inventory: Inventory, node_pool: NodePool, imported: ImportedNodeClass
) -> ImportedNodeClass:
    """Limit a node class whose subnets are unknown to the zones that have nodes or are assumed.

    Otherwise it would also get the zones of other classes' subnets.
    """
    other_zones = {subnet.zone for subnet in list_subnets(inventory)} - {""}
    if not other_zones:
        return imported
    with_nodes = (Subnet(zone=zone) for zone in sorted(_list_node_zones(inventory)))
    subnets = (*with_nodes, *_assume_subnets(inventory, node_pool))
    return replace(imported, selection=replace(imported.selection or Selection(), subnets=subnets))


def _has_snapshot(converted: LaunchConfig) -> bool:
    volumes = (mapping.ebs for mapping in converted.block_device_mappings)
    return any(ebs is not None and ebs.volume_size is None for ebs in volumes)


def _smallest_disk(nodes: Sequence[Node], types: Mapping[str, InstanceType]) -> int:
    """Return the smallest ephemeral storage of the nodes, or 0 if it is unknown.

    Nodes with an instance store are ignored, since their storage may not be the root volume.
    """
    sizes = []
    for node in nodes:
        itype = types.get(node.metadata.labels.get(names.INSTANCE_TYPE, ""))
        if itype and itype.data_sheet and not itype.data_sheet.instance_store_bytes:
            sizes.append(effective_capacity(node, None).get(EPHEMERAL_STORAGE, 0))
    return min(filter(None, sizes), default=0)


def _measure_allocatable(
    view: View,
    pool: NodePool,
    converted: LaunchConfig,
    nodes: Sequence[Node],
    types: Mapping[str, InstanceType],
) -> dict[str, dict[str, int]]:
    """Return the allocatable resources that the pool's nodes report, by instance type.

    A resource that the node class configures keeps its computed value, unless a node that has not
    drifted reports less.
    """
    by_type = instance_types.group_by_type([node for node in nodes if node.is_initialized])
    listed = tuple(types[name] for name in by_type if name in types)
    configured, measured = _configured_resources(converted), {}
    for instance_type in node_model.resolve_types(listed, converted, None, view.settings.aws):
        reported = node_sizes.measure_allocatable(instance_type, by_type[instance_type.name], pool)
        if not reported:
            continue
        undrifted = [node for node in by_type[instance_type.name] if not _is_drifted(view, node)]
        observed = (
            node_sizes.measure_allocatable(instance_type, undrifted, pool) if configured else {}
        )
        for name in configured & instance_type.allocatable.keys():
            modelled = instance_type.allocatable[name]
            reported[name] = min(modelled, observed.get(name, modelled))
        measured[instance_type.name] = reported
    return measured


def _configured_resources(converted: LaunchConfig) -> set[str]:
    kubelet = converted.kubelet
    configured = {*kubelet.kube_reserved, *kubelet.system_reserved} & {CPU, MEMORY}
    if kubelet.max_pods is not None or kubelet.pods_per_core:
        configured.add(PODS)
    for path in converted.kubelet_expressions:
        configured.add(path.partition(".")[2] or PODS)
    if "memory.available" in kubelet.eviction_hard | kubelet.eviction_soft:
        configured.add(MEMORY)
    if node_model.configured_disk_bytes(converted) or converted.instance_store_policy:
        configured.add(EPHEMERAL_STORAGE)
    return configured


def _is_drifted(view: View, node: Node) -> bool:
    node_claim = view.node_claim_for_node(node)
    return node_claim is not None and node_claim.has(CLAIM_DRIFTED)
