"""Converts between an AWSNodeTemplate and the core NodeClass."""

from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import asdict, replace

from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.discovery import NAME_KEY, OWNERS_KEY
from unmoor.model.karpenter.ec2 import ID_FILTERS
from unmoor.model.karpenter.node_class import (
    NodeClass,
    NodeClassSpec,
    NodeClassStatus,
    SelectorTerm,
    Volume,
    VolumeMapping,
)
from unmoor.model.karpenter.node_template import (
    AWSNodeTemplate,
    AWSNodeTemplateSpec,
    AWSNodeTemplateStatus,
)


def read_node_class(template: AWSNodeTemplate) -> NodeClass:
    old = template.spec
    spec = NodeClassSpec(
        subnet_selector_terms=_read_selector(old.subnet_selector),
        security_group_selector_terms=_read_selector(old.security_group_selector),
        ami_selector_terms=_read_selector(old.ami_selector),
        ami_family=old.ami_family,
        instance_profile=old.instance_profile,
        user_data=old.user_data,
        context=old.context,
        tags=old.tags,
        metadata_options=old.metadata_options,
        block_device_mappings=tuple(
            VolumeMapping(m.device_name, None if m.ebs is None else Volume(**asdict(m.ebs)))
            for m in old.block_device_mappings
        ),
        detailed_monitoring=old.detailed_monitoring,
    )
    status = NodeClassStatus(**asdict(template.status))
    return NodeClass(
        metadata=template.metadata,
        spec=spec,
        status=status,
        api=KarpenterApi.V1ALPHA5,
        template_spec=old,
    )


def write_node_class(node_class: NodeClass) -> AWSNodeTemplate:
    """Return the AWSNodeTemplate that a NodeClass was read from, or else the closest one."""
    status = node_class.status
    return AWSNodeTemplate(
        metadata=node_class.metadata,
        spec=node_class.template_spec or _write_spec(node_class),
        status=AWSNodeTemplateStatus(status.subnets, status.security_groups, status.amis),
    )


def _write_spec(node_class: NodeClass) -> AWSNodeTemplateSpec:
    """Return the fields of an EC2NodeClass that an AWSNodeTemplate has too."""
    spec = node_class.spec
    return replace(
        msgspec.convert(msgspec.to_builtins(spec), AWSNodeTemplateSpec),
        ami_family=node_class.ami_family,
        subnet_selector=_write_selector(spec.subnet_selector_terms),
        security_group_selector=_write_selector(spec.security_group_selector_terms),
        ami_selector=_write_selector(spec.ami_selector_terms),
    )


def _write_selector(terms: Sequence[SelectorTerm]) -> dict[str, str]:
    """Return the IDs of the terms, or else the first term: a selector has no alternatives."""
    if ids := [term.id for term in terms if term.id]:
        return {ID_FILTERS[0]: ",".join(ids)}
    first = terms[0] if terms else SelectorTerm()
    selector = first.tags | {NAME_KEY: first.name, OWNERS_KEY: first.owner}
    return {key: value for key, value in selector.items() if value}


def _read_selector(selector: Mapping[str, str]) -> tuple[SelectorTerm, ...]:
    """Return one term for each ID of a selector, or else one term with its name and tags."""
    for key in ID_FILTERS:
        if key in selector:
            return tuple(SelectorTerm(id=item.strip()) for item in selector[key].split(","))
    tags = dict(selector)
    name, owner = tags.pop(NAME_KEY, ""), tags.pop(OWNERS_KEY, "")
    return (SelectorTerm(tags=tags, name=name, owner=owner),) if selector else ()
