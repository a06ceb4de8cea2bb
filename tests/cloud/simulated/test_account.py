"""Selector matching in a simulated account."""

import pytest

from unmoor.cloud.simulated.account import discover_resources
from unmoor.model.karpenter.discovery import Selection, SelectorTerms
from unmoor.model.karpenter.ec2 import SecurityGroup, Subnet

ACCOUNT = {
    "images": (
        "ami-1 family=AL2 name=al2-old\n"
        "ami-2 family=AL2 arch=amd64  # of this week\n"
        "ami-3 family=AL2 arch=arm64\n"
        "\n"
        "ami-4 family=Custom team=shop\n"
    ),
    "subnets": "subnet-a zone=z1 team=shop\nsubnet-b zone=z2 team=web",
    "securityGroups": "sg-1 name=nodes team=shop\nsg-2 team=web",
}
ZONES = ("z1", "z2")


def discover(**selectors: object) -> Selection:
    return discover_resources(ACCOUNT, SelectorTerms(**selectors), ZONES)  # type: ignore[arg-type]


def ids(resources: object) -> list[str]:
    return [resource.id for resource in resources]  # type: ignore[attr-defined]


@pytest.mark.parametrize(
    ("selector", "subnets"),
    [
        ({"team": "shop"}, ["subnet-a"]),
        ({"team": "*"}, ["subnet-a", "subnet-b"]),
        ({"team": "shop", "zone": "z2"}, []),
        ({"other": "*"}, []),
        ({"aws-ids": "subnet-b, subnet-a"}, ["subnet-a", "subnet-b"]),
        ({"aws::ids": "subnet-b"}, ["subnet-b"]),
        ({}, ["subnet-a", "subnet-b"]),
    ],
)
def test_subnets_are_found_by_tags_or_ids(selector: dict[str, str], subnets: list[str]) -> None:
    assert ids(discover(subnets=selector).subnets) == subnets


def test_security_groups_need_a_selector() -> None:
    assert discover().security_groups == ()
    assert discover(security_groups={"aws::name": "nodes"}).security_groups == (
        SecurityGroup(id="sg-1", name="nodes"),
    )


@pytest.mark.parametrize(
    ("selectors", "images"),
    [
        ({"family": "AL2"}, ["ami-3", "ami-2", "ami-1"]),  # the newest first
        ({"family": "Custom", "images": {"team": "shop"}}, ["ami-4"]),
        ({"family": "AL2", "images": {"team": "shop"}}, ["ami-4"]),
        ({"family": "Bottlerocket"}, []),
        ({"is_launch_template": True}, []),
    ],
)
def test_images_match_selector_or_family(selectors: dict[str, object], images: list[str]) -> None:
    assert ids(discover(**selectors).images) == images


def test_image_has_architecture_requirement() -> None:
    newest = discover(family="AL2").images[0]

    assert [str(requirement) for requirement in newest.requirements] == [
        "kubernetes.io/arch In [arm64]"
    ]
    assert discover(family="AL2").images[2].name == "al2-old"


def test_empty_account_has_defaults() -> None:
    defaults = discover_resources(
        {}, SelectorTerms(family="AL2", subnets={"a": "b"}, security_groups={"c": "d"}), ZONES
    )

    assert defaults.subnets == (
        Subnet(id="subnet-z1", zone="z1"),
        Subnet(id="subnet-z2", zone="z2"),
    )
    assert ids(defaults.security_groups) == ["sg-default"]
    assert ids(defaults.images) == ["ami-al2"]


def test_a_pinned_image_exists_unless_the_account_lists_its_images() -> None:
    selectors = SelectorTerms(family="AL2", images={"aws-ids": "ami-0abc"})

    assert ids(discover_resources({}, selectors, ZONES).images) == ["ami-0abc"]
    assert ids(discover_resources(ACCOUNT, selectors, ZONES).images) == []


def test_equal_selectors_have_equal_subject() -> None:
    selectors = SelectorTerms(family="AL2", subnets={"a": "1", "b": "2"})

    assert selectors.subject == SelectorTerms(family="AL2", subnets={"b": "2", "a": "1"}).subject
    assert selectors.subject != SelectorTerms(family="AL2", subnets={"a": "1"}).subject
