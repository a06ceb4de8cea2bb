"""Applies a node class to an instance type: the node that launching it would produce."""

from __future__ import annotations

from msgspec.structs import replace

from unmoor.model import ec2_capacity
from unmoor.model.aws_settings import AWSSettings
from unmoor.model.instance import InstanceType
from unmoor.model.node_class import NodeClass
from unmoor.model.selection import Selection


def resolve_types(
    types: tuple[InstanceType, ...],
    node_class: NodeClass,
    selection: Selection | None,
    settings: AWSSettings,
) -> tuple[InstanceType, ...]:
    """Return the types as nodes of this class. ``selection``: its subnets and images, if known."""
    del selection
    return tuple(_apply(instance_type, node_class, settings) for instance_type in types)


def _apply(
    instance_type: InstanceType, node_class: NodeClass, settings: AWSSettings
) -> InstanceType:
    if instance_type.data_sheet is None:
        return instance_type
    amounts = ec2_capacity.amounts(
        instance_type.data_sheet, node_class.kubelet, settings, ami_family=node_class.ami_family
    )
    return replace(instance_type, capacity=amounts.capacity, allocatable=amounts.allocatable)
