"""Finds a NodePool's node class, and adjusts instance types and volume limits for it."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sized

import msgspec

from unmoor.engine.node_prices import find_overlays
from unmoor.model import device_resources, names
from unmoor.model.cloudprovider import capacity_reservations, node_model
from unmoor.model.cloudprovider.overlays import apply_overlays
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.cluster import AWS_SCHEME
from unmoor.model.config.settings import AWSSettings
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.node_faults import shows_fault
from unmoor.model.device_resources import NVIDIA_DRIVER, PoolDevices
from unmoor.model.karpenter import launch_config, user_data
from unmoor.model.karpenter.api import KarpenterApi, Origin
from unmoor.model.karpenter.discovery import (
    Selection,
    find_empty_selectors,
    get_selectors,
    selection_from_status,
)
from unmoor.model.karpenter.launch_config import LaunchConfig
from unmoor.model.karpenter.node_claim import READY, NodeClaim
from unmoor.model.karpenter.node_class import NodeClass, find_unsupported_fields, validate
from unmoor.model.karpenter.node_overlay import Overlay
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import (
    CSI_NODES,
    NODE_CLAIMS,
    NODE_CLASSES,
    NODES,
    served_as,
)
from unmoor.model.state.expected_devices import get_pool_devices
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text


class ResolvedNodeClass(msgspec.Struct, frozen=True):
    """A node class with the subnets, security groups and images that it selects.

    If ``problem`` is set, the NodePool launches nothing. ``reserved`` counts the instances in each
    capacity reservation. ``devices`` are what the pool's nodes publish. Other types are expected
    to publish the GPUs that the catalog states, each of which counts as the ``gpu_resources``.
    """

    node_class: LaunchConfig
    settings: AWSSettings
    selection: Selection | None = None
    problem: str = ""
    remedy: str = ""
    overlays: tuple[Overlay, ...] = ()
    reserved: Mapping[str, int] = {}
    devices: PoolDevices = PoolDevices()
    gpu_resources: tuple[str, ...] = ()

    def resolve(self, types: Iterable[InstanceType]) -> tuple[InstanceType, ...]:
        """Return the cloud's types, adjusted for this node class and the pool's NodeOverlays."""
        resolved = node_model.resolve_types(
            tuple(types), self.node_class, self.selection, self.settings
        )
        if self.devices.by_type or self.gpu_resources:
            resolved = tuple(map(self._with_devices, resolved))
        sizes = self.node_class.imported.reservations
        return capacity_reservations.limit(
            apply_overlays(resolved, self.overlays), sizes, self.reserved
        )

    def _with_devices(self, it: InstanceType) -> InstanceType:
        devices = self.devices.by_type.get(it.name, {})
        is_known = NVIDIA_DRIVER in device_resources.list_drivers(devices)
        if (gpus := it.capacity.get(names.GPU)) and (
            not is_known or it.name in self.devices.at_least
        ):
            devices = {**devices, **{n: max(gpus, devices.get(n, 0)) for n in self.gpu_resources}}
        if not devices:
            return it
        own = device_resources.without_devices(it.allocatable)
        kept = {name: amount for name, amount in own.items() if not self.devices.extended.get(name)}
        return msgspec.structs.replace(it, allocatable={**kept, **devices})

    def explain_unusable(self, resolved: Sized, listed: Sized) -> tuple[str, str] | None:
        """Return a problem and its remedy if the node class can launch none of the ``listed``
        types.
        """
        if self.problem:
            return self.problem, self.remedy
        if listed and not resolved:
            problem = (
                "no instance type is compatible with the images and subnets of "
                f"{self.node_class.name}"
            )
            return problem, "select other images or subnets"
        return None


_ANY_TYPE = ""
"""The key under which simplified limits have the lowest report of all instance types."""


class VolumeLimits(msgspec.Struct, frozen=True):
    """How many volumes a new node of a pool can attach.

    ``reported`` has the lowest limit of the pool's working nodes, by instance type and CSI driver.
    """

    ebs_driver: str = names.EBS_DRIVER
    extra_volumes: int = 0
    reported: Mapping[str, Mapping[str, int]] = {}

    def for_type(self, instance_type: InstanceType) -> dict[str, int]:
        """Return the attach limit by CSI driver.

        A type for which no node reports a limit gets the lowest limit reported in the pool.
        """
        limits: dict[str, int] = {}
        if (
            instance_type.data_sheet is not None
            and instance_type.data_sheet.max_volumes is not None
        ):
            limits[self.ebs_driver] = max(
                instance_type.data_sheet.max_volumes - self.extra_volumes, 0
            )
        for by_driver in self.reported.values():
            for driver, limit in by_driver.items():
                limits[driver] = min(limit, limits.get(driver, limit))
        return {**limits, **self.reported.get(instance_type.name, {})}

    def simplify(self, types: Mapping[str, InstanceType]) -> VolumeLimits:
        """Return the same limits, without the reports that only confirm what a type gets anyway.

        Equal limits keep the packer's caches valid when an instance type enters or leaves a pool.
        """
        lowest = lowest_volume_limits((_ANY_TYPE, own) for own in self.reported.values())
        default = msgspec.structs.replace(self, reported=lowest)
        exceptions = {
            name: own
            for name, own in self.reported.items()
            if name not in types or not own.items() <= default.for_type(types[name]).items()
        }
        return msgspec.structs.replace(self, reported=exceptions | lowest)

    def allows(self, instance_type: InstanceType, counts: Mapping[str, int]) -> bool:
        """Check that a node of this type can attach this many volumes of each driver."""
        limits = self.for_type(instance_type)
        return all(count <= limits.get(driver, count) for driver, count in counts.items())


def volume_limits(
    built_from: LaunchConfig, reported: Mapping[str, Mapping[str, int]]
) -> VolumeLimits:
    if built_from.imported.is_auto_mode:
        return VolumeLimits(names.AUTO_MODE_EBS_DRIVER, 1, reported)
    return VolumeLimits(names.EBS_DRIVER, node_model.count_extra_volumes(built_from), reported)


def lowest_volume_limits(
    nodes: Iterable[tuple[str, Mapping[str, int]]],
) -> dict[str, dict[str, int]]:
    """Return the lowest attach limit by instance type and driver, given each node's limits."""
    lowest: dict[str, dict[str, int]] = {}
    for type_name, by_driver in nodes:
        for driver, limit in by_driver.items():
            limits = lowest.setdefault(type_name, {})
            limits[driver] = min(limit, limits.get(driver, limit))
    return lowest


def reported_volume_limits(view: View, nodes: Iterable[Node]) -> dict[str, dict[str, int]]:
    working = (node for node in nodes if not shows_fault(node))
    csi_nodes = ((node.metadata.labels, view.get(CSI_NODES, node.name)) for node in working)
    return lowest_volume_limits(
        (labels.get(names.INSTANCE_TYPE, ""), csi_node.volume_limits)
        for labels, csi_node in csi_nodes
        if csi_node is not None
    )


def find_template(view: View, node_pool: NodePool) -> NodeClass | None:
    """Return the referenced or inline node template, None when there is neither."""
    name = _referenced_name(node_pool)
    return view.get(NODE_CLASSES, name) if name else launch_config.inline_node_class(node_pool)


def for_node_pool(view: View, node_pool: NodePool) -> ResolvedNodeClass:
    """Return the node class that the NodePool's next node would use."""
    template = find_template(view, node_pool)
    converted = launch_config.from_node_pool(node_pool, template)
    selection = None if template is None else _last_selection(view, template)
    if converted.imported.problem:
        problem, remedy = converted.imported.problem, "fix the node class, or refer to another"
    elif converted.imported.is_trusted:
        problem, remedy = "", ""
    elif template is None:
        problem, remedy = _explain_missing(view, node_pool)
    else:
        is_inline = not _referenced_name(node_pool)
        subject = "spec.provider" if is_inline else template.subject
        problem, remedy = _check_template(view, template, selection)
        problem = problem and f"{subject}: {problem}"
    overlays = find_overlays(view, node_pool)
    used = count_reserved(view) if any(converted.imported.reservations.values()) else {}
    devices = get_pool_devices(view).get(node_pool.name, PoolDevices())
    return ResolvedNodeClass(
        converted,
        view.settings.aws,
        selection,
        problem,
        remedy,
        overlays,
        used,
        devices,
        _get_gpu_resources(view, devices),
    )


def _get_gpu_resources(view: View, devices: PoolDevices) -> tuple[str, ...]:
    """Return what a whole GPU counts as, if NVIDIA's driver publishes such GPUs in this pool.

    Where it has published only partitions, trying one type after another would be of no use.
    """
    needed = view.device_index.gpu_resources
    has_whole_gpus = all(
        amounts.keys() >= set(needed)
        for name, amounts in devices.by_type.items()
        if NVIDIA_DRIVER in device_resources.list_drivers(amounts) and name not in devices.at_least
    )
    return needed if has_whole_gpus else ()


def count_reserved(view: View) -> Counter[str]:
    """Count the instances in each capacity reservation, including those being terminated."""
    objects: Iterable[Node | NodeClaim] = (
        *view.all(NODES).values(),
        *view.all(NODE_CLAIMS).values(),
    )
    reserved = (obj for obj in objects if names.is_reserved(obj.metadata.labels))
    by_instance = {obj.provider_id: obj.metadata.labels for obj in reserved if obj.provider_id}
    return capacity_reservations.count_used(by_instance.values())


def for_node_claim(
    view: View, node_claim: NodeClaim, pool: ResolvedNodeClass | None = None
) -> ResolvedNodeClass:
    """Return a NodeClaim's node class. ``pool`` is its NodePool's, if already known.

    A Machine has its own copy of the kubelet configuration; a converted NodeClaim may have none.
    """
    if pool is None:
        node_pool = view.node_pool(node_claim.node_pool_name)
        bare = ResolvedNodeClass(LaunchConfig(), view.settings.aws)
        pool = bare if node_pool is None else for_node_pool(view, node_pool)
    inherited = pool.node_class if node_claim.origin is not Origin.PROVISIONER else LaunchConfig()
    kubelet = node_claim.spec.kubelet or inherited.kubelet
    if kubelet == pool.node_class.kubelet:
        return pool
    own = msgspec.structs.replace(pool.node_class, kubelet=kubelet)
    return msgspec.structs.replace(pool, node_class=own)


def resolve_for_pool(view: View, node_pool: str) -> dict[str, InstanceType]:
    """Return the cloud's types by name, adjusted for this NodePool's node class."""
    observed = view.observation(QueryKind.INSTANCE_TYPES, view.identity.scheme)
    types = observed.result or () if observed is not None else ()
    if (owner := view.node_pool(node_pool)) is not None:
        types = for_node_pool(view, owner).resolve(types)
    return {it.name: it for it in types}


def _referenced_name(node_pool: NodePool) -> str:
    ref = node_pool.node_class_ref
    return ref.name if ref is not None and node_pool.is_aws else ""


def _last_selection(view: View, template: NodeClass) -> Selection | None:
    """Return the resources that the template's selectors last matched.

    After a restart they are read from the template's status.
    """
    observed: Observation[Selection] | None = view.observation(
        QueryKind.SELECTION, get_selectors(template).subject
    )
    if observed is not None and (selection := observed.result or observed.previous) is not None:
        return selection
    return selection_from_status(template)


def has_foreign_class(view: View, pool: NodePool) -> bool:
    """Check for a pool of another controller that shares the CRDs, such as EKS Auto Mode."""
    return bool(view.identity.class_kind) and not pool.is_aws


def _explain_missing(view: View, pool: NodePool) -> tuple[str, str]:
    """Return the problem and remedy for a missing node template, or empty strings.

    Only EC2 needs a node template: the simulated cloud accepts any ``providerRef``.
    """
    if has_foreign_class(view, pool):
        problem = f"its node class is not an {view.identity.class_kind}"
        return problem, f"leave the pool to its controller, or correct {pool.terms.class_ref}"
    name = _referenced_name(pool)
    if not name or view.identity.scheme != AWS_SCHEME:
        return "", ""
    subject = f"{served_as(NODE_CLASSES.kind, pool.api).kind.lower()}/{name}"
    if error := view.decode_errors(NODE_CLASSES).get(("", name)):
        return f"{subject} cannot be decoded: {error}", "correct that field"
    return f"{subject} does not exist", f"create it, or correct {pool.terms.class_ref}"


def find_launch_problem(view: View, node_class: NodeClass) -> tuple[str, str] | None:
    """Return why unmoor cannot launch what a valid spec describes, and the remedy."""
    if fields := ", ".join(find_unsupported_fields(node_class)):
        return f"unmoor does not support {fields}", "remove that, or let Karpenter launch the nodes"
    if view.identity.scheme != AWS_SCHEME:
        return None
    return user_data.find_problem(node_class.ami_family, node_class.spec.user_data or "")


def _check_template(
    view: View, template: NodeClass, selection: Selection | None
) -> tuple[str, str]:
    if template.is_deleting and template.api is KarpenterApi.V1:
        return "it is being deleted", "refer to another"
    if errors := validate(template):
        return f"{errors[0].field}: {errors[0].problem}", errors[0].remedy
    if problem := find_launch_problem(view, template) or _check_selection(
        view, template, selection
    ):
        return problem
    ready = find_condition(template.status.conditions, READY)
    if ready is not None and not ready.is_true:
        return f"it is not ready ({truncate_text(ready.reason)})", "see its conditions"
    return "", ""


def _check_selection(
    view: View, template: NodeClass, selection: Selection | None
) -> tuple[str, str] | None:
    selectors, status = get_selectors(template), template.status
    observed = view.observation(QueryKind.SELECTION, selectors.subject)
    if selection is None:
        if observed is None or observed.problem is None:
            return None
        return f"discovery failed: {observed.problem.message}", "it will be retried"
    empty = find_empty_selectors(selectors, selection, template.kind)
    if observed is None:  # A status may leave a list out, which does not mean that it is empty.
        listed = {"Subnets": (), "SecurityGroups": status.security_groups, "AMIs": status.amis}
        empty = [selector for selector in empty if listed.get(selector.resource) is not None]
    return (f"{empty[0].path} matches nothing", empty[0].remedy) if empty else None
