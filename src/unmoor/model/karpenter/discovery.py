"""Request and result types for resolving a node template's selectors in the cloud account."""

from __future__ import annotations

import msgspec

from unmoor.model.karpenter.node_template import AMI, AWSNodeTemplate, SecurityGroup, Subnet


class SelectorTerms(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A template's selectors, and the AMI family that applies without an image selector.

    ``is_launch_template`` means that a user's launch template sets the image and security groups.
    """

    family: str = ""
    images: dict[str, str] = {}
    subnets: dict[str, str] = {}
    security_groups: dict[str, str] = {}
    is_launch_template: bool = False

    @property
    def subject(self) -> str:
        """The key under which the discovery result is cached. Equal selectors have equal keys."""
        return msgspec.json.encode(self, order="sorted").decode()


class Selection(msgspec.Struct, frozen=True, kw_only=True):
    """What the selectors matched in the cloud account. Images are sorted newest first."""

    subnets: tuple[Subnet, ...] = ()
    security_groups: tuple[SecurityGroup, ...] = ()
    images: tuple[AMI, ...] = ()


def template_selectors(template: AWSNodeTemplate) -> SelectorTerms:
    spec = template.spec
    is_launch_template = spec.launch_template is not None
    return SelectorTerms(
        family="" if is_launch_template else template.ami_family,
        images=spec.ami_selector,
        subnets=spec.subnet_selector,
        security_groups=spec.security_group_selector,
        is_launch_template=is_launch_template,
    )


def selection_from_status(template: AWSNodeTemplate) -> Selection | None:
    """Return the discovery result stored in a template's status, or None if there is none yet."""
    status = template.status
    if status.subnets is None:
        return None
    return Selection(
        subnets=status.subnets,
        security_groups=status.security_groups or (),
        images=status.amis or (),
    )


def decode_selectors(subject: str) -> SelectorTerms:
    return msgspec.json.decode(subject, type=SelectorTerms)


def find_empty_selectors(selectors: SelectorTerms, selection: Selection) -> list[str]:
    """Return the field paths of the required selectors that match nothing."""
    empty = []
    if not selection.subnets:
        empty.append("spec.subnetSelector")
    if not selection.security_groups and selectors.security_groups:
        empty.append("spec.securityGroupSelector")
    if not selection.images and not selectors.is_launch_template:
        empty.append("spec.amiSelector" if selectors.images else "spec.amiFamily")
    return empty
