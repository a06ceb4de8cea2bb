"""Selectors resolved through the SDK: subnets, security groups, images, and their cache."""

import asyncio
from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from tests.support.aws.wire import ServiceError
from unmoor.cloud.aws.cluster import ClusterInfo
from unmoor.cloud.aws.discovery import Discovery
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.karpenter.discovery import Selection, SelectorTerms
from unmoor.model.requirement import Requirements
from unmoor.runtime.ports import CloudError

CLUSTER_TAGS = {"cluster": "shop"}
EKS = "/aws/service/eks/optimized-ami/1.33"
BOTTLEROCKET = "/aws/service/bottlerocket/aws-k8s-1.33"
GPU = {f"{names.INSTANCE_LABEL_PREFIX}gpu-count": "1"}
NEURON = {f"{names.INSTANCE_LABEL_PREFIX}accelerator-count": "1"}
AMD64, ARM64 = {names.ARCH: "amd64"}, {names.ARCH: "arm64"}
AL2023 = [
    (AMD64, f"{EKS}/amazon-linux-2023/x86_64/standard/recommended/image_id"),
    (AMD64 | GPU, f"{EKS}/amazon-linux-2023/x86_64/nvidia/recommended/image_id"),
    (AMD64 | NEURON, f"{EKS}/amazon-linux-2023/x86_64/neuron/recommended/image_id"),
    (ARM64, f"{EKS}/amazon-linux-2023/arm64/standard/recommended/image_id"),
    (ARM64 | GPU, f"{EKS}/amazon-linux-2023/arm64/nvidia/recommended/image_id"),
]
WINDOWS = (
    "/aws/service/ami-windows-latest/Windows_Server-{}-English-Core-EKS_Optimized-1.33/image_id"
)
FAMILIES = {
    "AL2023": AL2023,
    "AL2": [
        (AMD64, f"{EKS}/amazon-linux-2/recommended/image_id"),
        (AMD64 | GPU, f"{EKS}/amazon-linux-2-gpu/recommended/image_id"),
        (AMD64 | NEURON, f"{EKS}/amazon-linux-2-gpu/recommended/image_id"),
        (ARM64, f"{EKS}/amazon-linux-2-arm64/recommended/image_id"),
    ],
    "Bottlerocket": [
        (AMD64, f"{BOTTLEROCKET}/x86_64/latest/image_id"),
        (AMD64 | NEURON, f"{BOTTLEROCKET}/x86_64/latest/image_id"),
        (AMD64 | GPU, f"{BOTTLEROCKET}-nvidia/x86_64/latest/image_id"),
        (ARM64, f"{BOTTLEROCKET}/arm64/latest/image_id"),
        (ARM64 | GPU, f"{BOTTLEROCKET}-nvidia/arm64/latest/image_id"),
    ],
    "Windows2019": [(AMD64, WINDOWS.format(2019))],
    "Windows2022": [(AMD64 | GPU, WINDOWS.format(2022))],
}


def discovery_for(client, clock, version="1.33"):
    async def cluster_info():
        return ClusterInfo(name="shop", version=version)

    return Discovery(client, Settings, clock, cluster_info)


@pytest.fixture
def discovery(aws_client, clock):
    return discovery_for(aws_client, clock)


@pytest.fixture
def vpc(aws):
    return aws.boto("ec2").create_vpc(CidrBlock="10.0.0.0/16")["Vpc"]["VpcId"]


def tagged(resource_type, tags):
    pairs = [{"Key": key, "Value": value} for key, value in tags.items()]
    return {"TagSpecifications": [{"ResourceType": resource_type, "Tags": pairs}]}


@pytest.fixture
def add_subnet(aws, vpc):
    def add(cidr, zone="us-east-1a", tags=CLUSTER_TAGS):
        created = aws.boto("ec2").create_subnet(
            VpcId=vpc, CidrBlock=cidr, AvailabilityZone=zone, **tagged("subnet", tags)
        )
        return created["Subnet"]["SubnetId"]

    return add


@pytest.fixture
def add_group(aws, vpc):
    def add(name, tags=CLUSTER_TAGS):
        created = aws.boto("ec2").create_security_group(
            VpcId=vpc, GroupName=name, Description=name, **tagged("security-group", tags)
        )
        return created["GroupId"]

    return add


def network(subnets=CLUSTER_TAGS, **fields):
    return SelectorTerms(subnets=subnets, is_launch_template=True, **fields)


def publish(aws, variants):
    for _, parameter in variants:
        aws.ssm_parameters[parameter] = aws.add_image(parameter)


def ids(items):
    return [item.id for item in items]


def image_for(selection, labels):
    for image in selection.images:
        if Requirements.from_api(image.requirements).allows(labels):
            return image.id
    return None


async def test_subnets_are_ordered_by_free_addresses_across_pages(aws, discovery, add_subnet):
    """Covers T423."""
    small, large = add_subnet("10.0.0.0/28"), add_subnet("10.0.1.0/24", "us-east-1b")
    medium = add_subnet("10.0.2.0/26")
    add_subnet("10.0.3.0/24", tags={"cluster": "other"})
    aws.page_size = 1

    selection = await discovery.resolve(network())

    assert ids(selection.subnets) == [large, medium, small]
    assert (selection.subnets[0].zone, selection.subnets[0].zone_id) == ("us-east-1b", "use1-az1")
    assert {call.action for call in aws.calls} == {"ec2:DescribeSubnets"}


async def test_selectors_match_by_ids_by_all_tags_and_by_wildcard(discovery, add_subnet, add_group):
    all_tags = [{"a": "private-1", "b": "x"}, {"a": "public"}, {"b": "x"}]
    subnets = [add_subnet(f"10.0.{n}.0/24", tags=tags) for n, tags in enumerate(all_tags)]
    groups = [add_group(f"group-{n}", tags) for n, tags in enumerate(all_tags)]
    for selector, matches in [
        ({"a": "*"}, 2),
        ({"a": "*", "b": "*"}, 1),
        ({"a": "private-*"}, 1),
        ({"a": "public", "b": "x"}, 0),
    ]:
        selection = await discovery.resolve(network(selector, security_groups=selector))
        assert set(ids(selection.subnets)) == set(subnets[:matches])
        assert set(ids(selection.security_groups)) == set(groups[:matches])

    by_id = await discovery.resolve(
        network(
            {"aws-ids": f"{subnets[1]}, {subnets[2]},subnet-00000"},
            security_groups={"aws::ids": groups[2]},
        )
    )
    assert set(ids(by_id.subnets)) == set(subnets[1:])
    assert [group.name for group in by_id.security_groups] == ["group-2"]


async def test_only_the_asterisk_is_special_in_a_selector(aws, discovery):
    await discovery.resolve(network({"a": r"x?\*,y", "b*": "*"}))

    assert aws.calls_to("ec2:DescribeSubnets")[0]["Filters"] == [
        {"Name": "tag:a", "Values": [r"x\?\\*,y"]},
        {"Name": "tag-key", "Values": [r"b\*"]},
    ]


async def test_an_empty_selector_matches_nothing(aws, discovery):
    assert await discovery.resolve(network({})) == Selection()
    assert aws.calls == []


@pytest.mark.parametrize("family", FAMILIES)
async def test_each_variant_of_a_family_gets_its_image(aws, discovery, family):
    publish(aws, FAMILIES[family])

    selection = await discovery.resolve(SelectorTerms(family=family))

    for labels, parameter in FAMILIES[family]:
        assert image_for(selection, labels) == aws.ssm_parameters[parameter]


async def test_a_missing_variant_is_skipped_and_no_other_takes_its_place(aws, discovery):
    publish(aws, AL2023[:1])
    aws.ssm_parameters[AL2023[3][1]] = "ami-deregistered"

    selection = await discovery.resolve(SelectorTerms(family="AL2023"))

    assert [image.name for image in selection.images] == [AL2023[0][1]]
    assert image_for(selection, AMD64 | GPU) is None


async def test_a_denied_variant_fails_the_whole_result(aws, discovery):
    publish(aws, AL2023)
    get_parameter = aws.handlers["ssm:GetParameter"]

    def deny_arm(params):
        if "arm64" in params["Name"]:
            raise ServiceError("AccessDeniedException")
        return get_parameter(params)

    aws.handlers["ssm:GetParameter"] = deny_arm
    with pytest.raises(CloudError, match="allow ssm:GetParameter"):
        await discovery.resolve(SelectorTerms(family="AL2023"))


@pytest.mark.parametrize(
    ("family", "message"),
    [
        ("AL2", "no images for Kubernetes 1.33.*set spec.amiFamily to AL2023"),
        ("Ubuntu", "Ubuntu has no default images; set spec.amiSelector with amiFamily Custom"),
    ],
)
async def test_a_family_without_images_names_the_remedy(discovery, family, message):
    with pytest.raises(CloudError, match=f"^invalid: .*{message}"):
        await discovery.resolve(SelectorTerms(family=family))


async def test_only_default_images_need_the_kubernetes_version(aws, aws_client, clock):
    discovery = discovery_for(aws_client, clock, version="")
    image = aws.add_image("ubuntu")

    with pytest.raises(CloudError, match="eks:DescribeCluster"):
        await discovery.resolve(SelectorTerms(family="AL2023"))
    selection = await discovery.resolve(SelectorTerms(family="Ubuntu", images={"aws-ids": image}))
    assert ids(selection.images) == [image]


async def test_a_name_matches_own_and_amazon_images_unless_owners_are_given(aws, discovery):
    own = aws.add_image("node-1", owner="self", created=datetime(2025, 1, 1, tzinfo=UTC))
    foreign = aws.add_image(
        "node-2", owner="999999999999", created=datetime(2025, 2, 1, tzinfo=UTC)
    )
    by_name = {"aws::name": "node-*"}

    assert ids((await discovery.resolve(SelectorTerms(images=by_name))).images) == [own]
    assert aws.calls_to("ec2:DescribeImages")[0]["Owners"] == ["self", "amazon"]
    by_owner = by_name | {"aws::owners": "self, 999999999999"}
    assert ids((await discovery.resolve(SelectorTerms(images=by_owner))).images) == [foreign]


async def test_the_newest_image_wins_for_each_architecture_and_well_known_tag(aws, discovery):
    def add(month, architecture="x86_64", tags=None):
        created = datetime(2025, month, 1, tzinfo=UTC)
        return aws.add_image(
            "node", architecture, created=created, tags=CLUSTER_TAGS | (tags or {})
        )

    add(1)
    arm, general = add(2, "arm64"), add(3, tags={"team": "web"})
    compute = add(4, tags={names.INSTANCE_CATEGORY: "c"})
    add(5, "x86_64_mac")

    selection = await discovery.resolve(SelectorTerms(images=CLUSTER_TAGS))

    assert ids(selection.images) == [compute, general, arm]
    assert image_for(selection, AMD64 | {names.INSTANCE_CATEGORY: "c"}) == compute
    assert image_for(selection, AMD64 | {names.INSTANCE_CATEGORY: "m"}) == general


@pytest.mark.parametrize(("year", "expected"), [(2020, "ami-old"), (2999, "ami-new")])
async def test_a_deprecated_image_is_the_last_choice(aws, discovery, year, expected):
    old = {
        "ImageId": "ami-old",
        "Architecture": "arm64",
        "CreationDate": "2018-01-01T00:00:00.000Z",
    }
    new = old | {
        "ImageId": "ami-new",
        "CreationDate": "2019-01-01T00:00:00.000Z",
        "DeprecationTime": f"{year}-01-01T00:00:00.000Z",
    }
    aws.handlers["ec2:DescribeImages"] = lambda _: {"Images": [old, new]}

    assert ids((await discovery.resolve(SelectorTerms(images={"aws::name": "*"}))).images) == [
        expected
    ]
    assert aws.calls_to("ec2:DescribeImages")[0]["IncludeDeprecated"] is True


async def test_callers_share_one_call_and_its_result_for_a_minute(
    aws, discovery, clock, add_subnet
):
    add_subnet("10.0.0.0/24")
    cancelled, *callers = [asyncio.create_task(discovery.resolve(network())) for _ in range(20)]
    await asyncio.sleep(0)
    cancelled.cancel()
    [first] = set(await asyncio.gather(*callers))
    add_subnet("10.0.1.0/24")

    assert (await discovery.resolve(network(security_groups=CLUSTER_TAGS))).subnets == first.subnets
    assert len(aws.calls_to("ec2:DescribeSubnets")) == 1
    clock.advance(60)
    assert len((await discovery.resolve(network())).subnets) == 2


async def test_only_a_launch_falls_back_to_the_last_good_result(aws, discovery, clock, add_subnet):
    add_subnet("10.0.0.0/24")
    good = await discovery.resolve(network())
    clock.advance(60)
    aws.fail("ec2:DescribeSubnets", "UnauthorizedOperation", times=100)

    assert [await discovery.resolve_for_launch(network()) for _ in range(3)] == [good] * 3
    assert len(aws.calls_to("ec2:DescribeSubnets")) == 2
    with pytest.raises(CloudError, match="allow ec2:DescribeSubnets"):
        await discovery.resolve(network())
    with pytest.raises(CloudError, match="allow ec2:DescribeSubnets"):
        await discovery.resolve_for_launch(network({"never": "resolved"}))


async def test_launches_count_against_a_subnet_until_the_refresh(discovery, clock, add_subnet):
    """Covers T420."""
    large, small = add_subnet("10.0.0.0/24"), add_subnet("10.0.1.0/25")
    other_zone = add_subnet("10.0.2.0/28", "us-east-1b")
    selection = await discovery.resolve(network())

    def picked():
        return {zone: subnet.id for zone, subnet in discovery.pick_subnets(selection).items()}

    assert picked() == {"us-east-1a": large, "us-east-1b": other_zone}
    discovery.record_launch(large, 200)
    assert picked()["us-east-1a"] == small
    discovery.record_launch(large, -200)
    assert picked()["us-east-1a"] == large
    discovery.record_launch(large, 200)
    clock.advance(60)
    await discovery.resolve(network())
    assert picked()["us-east-1a"] == large


async def test_a_full_subnet_is_avoided_unless_its_zone_has_no_other(discovery, clock, add_subnet):
    large, small = add_subnet("10.0.0.0/24"), add_subnet("10.0.1.0/25")
    selection = await discovery.resolve(network())
    discovery.mark_full(large)

    assert ids(discovery.pick_subnets(selection).values()) == [small]
    alone = replace(selection, subnets=selection.subnets[:1])
    assert ids(discovery.pick_subnets(alone).values()) == [large]
    clock.advance(180)
    assert ids(discovery.pick_subnets(selection).values()) == [large]
