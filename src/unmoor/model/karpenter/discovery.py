"""Request and result types for resolving a node class's selectors in the cloud account."""

from collections.abc import Sequence

import msgspec

from unmoor.model.karpenter.ec2 import AMI, ID_FILTERS, SecurityGroup, Subnet
from unmoor.model.karpenter.node_class import EC2_NODE_CLASS, NodeClass, SelectorTerm
from unmoor.model.memo import memoize_object

NAME_KEY = "aws::name"
OWNERS_KEY = "aws::owners"
SSM_KEY = "aws::ssm"
"""A selector key whose value names an SSM parameter that holds an image ID."""
LATEST = "latest"


class SelectorTerms(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A node class's selectors. The AMI family and version apply if there is no image selector.

    A selector matches the resources that meet all of its entries. An entry is a tag, unless its key
    is one of ``ID_FILTERS`` or one of the keys above. A node class with several terms has the first
    in ``images``, ``subnets`` or ``security_groups``, and the rest in the ``other_`` fields. A
    resource must match one of them.

    ``is_launch_template`` means that a user's launch template sets the image and security groups.
    """

    family: str = ""
    version: str = LATEST
    images: dict[str, str] = {}
    subnets: dict[str, str] = {}
    security_groups: dict[str, str] = {}
    other_images: tuple[dict[str, str], ...] = ()
    other_subnets: tuple[dict[str, str], ...] = ()
    other_security_groups: tuple[dict[str, str], ...] = ()
    is_launch_template: bool = False
    reads_image_tags: bool = True
    """Whether an image's tags that are well-known labels limit the instance types that use it."""
    role: str = ""
    """The IAM role whose instance profiles are looked up."""

    @property
    def image_terms(self) -> tuple[dict[str, str], ...]:
        return (self.images, *self.other_images)

    @property
    def subnet_terms(self) -> tuple[dict[str, str], ...]:
        return (self.subnets, *self.other_subnets)

    @property
    def security_group_terms(self) -> tuple[dict[str, str], ...]:
        return (self.security_groups, *self.other_security_groups)

    @property
    def subject(self) -> str:
        """The key under which the discovery result is cached. Equal selectors have equal keys."""
        return msgspec.json.encode(self, order="sorted").decode()


class Selection(msgspec.Struct, frozen=True, kw_only=True):
    """What the selectors matched in the cloud account. Images are sorted newest first."""

    subnets: tuple[Subnet, ...] = ()
    security_groups: tuple[SecurityGroup, ...] = ()
    images: tuple[AMI, ...] = ()
    role_profiles: tuple[str, ...] = ()
    """The existing instance profiles that hold the role."""
    default_profile: str = ""
    """The provider's profile for the role, which it creates if needed.

    It is "" if there is no role.
    """

    def choose_profile(self, current: str) -> str:
        """Return the instance profile for the role. The current one stays while it holds it."""
        return current if current in self.role_profiles else self.default_profile


@memoize_object
def get_selectors(node_class: NodeClass) -> SelectorTerms:
    spec, is_launch_template = node_class.spec, node_class.launch_template is not None
    images, *other_images = _to_selectors(spec.ami_selector_terms)
    subnets, *other_subnets = _to_selectors(spec.subnet_selector_terms)
    groups, *other_groups = _to_selectors(spec.security_group_selector_terms)
    return SelectorTerms(
        family="" if is_launch_template else spec.alias_family or node_class.ami_family,
        version=spec.alias.partition("@")[2] or LATEST,
        images=images,
        subnets=subnets,
        security_groups=groups,
        other_images=tuple(other_images),
        other_subnets=tuple(other_subnets),
        other_security_groups=tuple(other_groups),
        is_launch_template=is_launch_template,
        reads_image_tags=node_class.template_spec is not None,
        role=spec.role or "",
    )


def _to_selectors(terms: Sequence[SelectorTerm]) -> list[dict[str, str]]:
    """Return one selector for all IDs and one for each other term, or a single empty one."""
    ids = ",".join(term.id for term in terms if term.id)
    selectors = [{ID_FILTERS[0]: ids}] if ids else []
    for term in (term for term in terms if not term.id):
        special = {NAME_KEY: term.name, OWNERS_KEY: term.owner, SSM_KEY: term.ssm_parameter}
        selectors.append(term.tags | {key: value for key, value in special.items() if value})
    return [selector for selector in selectors if selector] or [{}]


def selection_from_status(node_class: NodeClass) -> Selection | None:
    """Return the discovery result stored in a class's status, or None if there is none yet."""
    status = node_class.status
    if status.subnets is None:
        return None
    return Selection(
        subnets=status.subnets,
        security_groups=status.security_groups or (),
        images=status.amis or (),
        role_profiles=(status.instance_profile,) if status.instance_profile else (),
        default_profile=status.instance_profile,
    )


def decode_selectors(subject: str) -> SelectorTerms:
    return msgspec.json.decode(subject, type=SelectorTerms)


class EmptySelector(msgspec.Struct, frozen=True):
    """A field that matches nothing. ``resource`` is what it selects, as conditions name it."""

    resource: str
    path: str
    remedy: str


def find_empty_selectors(
    selectors: SelectorTerms, selection: Selection, kind: str
) -> list[EmptySelector]:
    """Return the required selectors that match nothing, with the field names of this kind."""
    is_v1 = kind == EC2_NODE_CLASS
    suffix, owner = ("SelectorTerms", "owner") if is_v1 else ("Selector", OWNERS_KEY)
    empty = []
    if not selection.subnets:
        remedy = "tag the subnets, or correct the selector"
        empty.append(EmptySelector("Subnets", f"spec.subnet{suffix}", remedy))
    if not selection.security_groups and selectors.security_groups:
        remedy = "tag the security groups, or correct the selector"
        empty.append(EmptySelector("SecurityGroups", f"spec.securityGroup{suffix}", remedy))
    if not selection.images and not selectors.is_launch_template:
        path = f"spec.ami{suffix}"
        if selectors.images:
            remedy = f"correct the selector; the name of another account's image needs {owner}"
        elif is_v1:
            remedy = "use an alias with images for this Kubernetes version"
        else:
            remedy = f"use a family with images for this Kubernetes version, or set {path}"
            path = "spec.amiFamily"
        empty.append(EmptySelector("AMIs", path, remedy))
    if selectors.role and not selection.default_profile:
        remedy = "create the IAM role, or correct its name"
        empty.append(EmptySelector("InstanceProfile", "spec.role", remedy))
    return empty
