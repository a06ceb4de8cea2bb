"""The images, subnets and security groups of a simulated cloud account.

The ConfigMap ``kube-system/unmoor-sim-cloud`` lists them under ``images``, ``subnets`` and
``securityGroups``, one per line: the id, then ``key=value`` pairs. These are tags, except ``name``,
``family``, ``version``, ``ssmParameter`` and ``arch`` of an image, ``zone`` and ``zoneID`` of a
subnet, and ``name`` of a group. Later images are newer. An empty list gets defaults that match
every tag selector: a subnet per zone, one group, an image per family and version, and any image
that is pinned by its ID. Every role exists and has an instance profile of the same name.

For example, ``kubectl create configmap -n kube-system unmoor-sim-cloud
--from-literal=unavailable='m5.* us-east-1a spot'`` takes that capacity away. A line such as ``ami-2
family=AL2023`` under the key ``images`` publishes an image.
"""

from collections.abc import Iterable, Mapping

import msgspec

from unmoor.model import names
from unmoor.model.karpenter.discovery import (
    LATEST,
    NAME_KEY,
    OWNERS_KEY,
    SSM_KEY,
    Selection,
    SelectorTerms,
)
from unmoor.model.karpenter.ec2 import AMI, ID_FILTERS, SecurityGroup, Subnet
from unmoor.model.requirement import IN, NodeSelectorRequirement

IMAGES = "images"
SUBNETS = "subnets"
SECURITY_GROUPS = "securityGroups"
DEFAULT_GROUP = "sg-default"
ATTRIBUTE_BY_FILTER = {NAME_KEY: "name", "Name": "name", SSM_KEY: "ssmParameter"}
IGNORED_FILTERS = frozenset({OWNERS_KEY})
"""These filters are ignored because a simulated account has a single owner."""
ANY = "*"


class AccountResource(msgspec.Struct, frozen=True):
    """An image, subnet or security group. ``matches_any_tag`` is set on the defaults."""

    id: str
    attributes: dict[str, str] = {}
    matches_any_tag: bool = False

    def matches(self, terms: Iterable[Mapping[str, str]]) -> bool:
        return any(all(self._matches_filter(*entry) for entry in term.items()) for term in terms)

    def _matches_filter(self, key: str, value: str) -> bool:
        if key in ID_FILTERS:
            return self.id in {resource_id.strip() for resource_id in value.split(",")}
        if self.matches_any_tag or key in IGNORED_FILTERS:
            return True
        actual = self.attributes.get(ATTRIBUTE_BY_FILTER.get(key, key))
        return actual is not None and value in {ANY, actual}


def discover_resources(
    data: Mapping[str, str], selectors: SelectorTerms, zones: Iterable[str]
) -> Selection:
    """Return the matching resources, given the ConfigMap's ``data`` and all offered zones."""
    subnets = _parse_resources(data, SUBNETS) or [
        AccountResource(f"subnet-{zone}", {"zone": zone}, matches_any_tag=True) for zone in zones
    ]
    groups = _parse_resources(data, SECURITY_GROUPS) or [
        AccountResource(DEFAULT_GROUP, matches_any_tag=True)
    ]
    return Selection(
        subnets=tuple(
            Subnet(
                id=subnet.id,
                zone=subnet.attributes.get("zone", ""),
                zone_id=subnet.attributes.get("zoneID", ""),
            )
            for subnet in subnets
            if subnet.matches(selectors.subnet_terms)
        ),
        security_groups=tuple(
            SecurityGroup(id=group.id, name=group.attributes.get("name", ""))
            for group in groups
            if selectors.security_groups and group.matches(selectors.security_group_terms)
        ),
        images=() if selectors.is_launch_template else tuple(_select_images(data, selectors)),
        default_profile=selectors.role,
    )


def _select_images(data: Mapping[str, str], selectors: SelectorTerms) -> Iterable[AMI]:
    """Yield the images that match the image selector or, without one, the family; newest first."""
    alias = {"family": selectors.family}
    if selectors.version != LATEST:
        alias["version"] = selectors.version
    default = AccountResource(
        f"ami-{'-'.join(alias.values()).lower()}", alias, matches_any_tag=True
    )
    pinned = (term[key] for term in selectors.image_terms for key in term if key in ID_FILTERS)
    ids = dict.fromkeys(image_id.strip() for text in pinned for image_id in text.split(","))
    defaults = [default, *(AccountResource(i) for i in ids if i and i != default.id)]
    for image in reversed(_parse_resources(data, IMAGES) or defaults):
        if (
            image.matches(selectors.image_terms)
            if selectors.images
            else alias.items() <= image.attributes.items()
        ):
            arch = image.attributes.get("arch")
            requirement = NodeSelectorRequirement(key=names.ARCH, operator=IN, values=(arch or "",))
            yield AMI(
                id=image.id,
                name=image.attributes.get("name", image.id),
                requirements=(requirement,) if arch else (),
            )


def _parse_resources(data: Mapping[str, str], key: str) -> list[AccountResource]:
    parsed = []
    for line in data.get(key, "").splitlines():
        resource_id, *fields = line.partition("#")[0].split() or [""]
        if resource_id:
            pairs = (field.partition("=") for field in fields)
            parsed.append(AccountResource(resource_id, {name: value for name, _, value in pairs}))
    return parsed
