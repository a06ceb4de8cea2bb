"""What a launch sends to EC2."""

import pytest
from msgspec.structs import replace

from tests.support.aws import bootstrap_parser
from tests.support.aws.account import (
    IMAGE_PARAMETERS,
    SELECTOR,
    Account,
    launch_request,
    node_class,
)
from unmoor.cloud.aws import tags
from unmoor.cloud.aws.launch_templates import UNUSED_TTL_S
from unmoor.cloud.catalog.ec2_specs import EFA
from unmoor.model import names
from unmoor.model.cloudprovider.pricing import PriceBook
from unmoor.model.cloudprovider.types import OfferingName
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.discovery import SelectorTerms
from unmoor.model.karpenter.ec2 import BlockDevice, BlockDeviceMapping, MetadataOptions
from unmoor.model.karpenter.kubelet import KubeletConfiguration
from unmoor.runtime.ports import CloudError

pytestmark = pytest.mark.slow
BOTH = (names.SPOT, names.ON_DEMAND)


@pytest.fixture
def account(aws):
    return Account(aws)


@pytest.fixture
async def cloud(account):
    async with account.connect() as provider:
        yield provider


def overrides(fleet):
    return [row for config in fleet["LaunchTemplateConfigs"] for row in config["Overrides"]]


def only_launch(aws):
    (launch,) = aws.fleets.launches.values()
    return launch


async def test_an_instance_is_labelled_with_its_zone_id(aws, cloud):
    instance = await cloud.create(launch_request())

    zones = aws.boto("ec2").describe_availability_zones()["AvailabilityZones"]
    ids = {zone["ZoneName"]: zone["ZoneId"] for zone in zones}
    assert instance.labels[names.ZONE_ID] == ids[instance.zone]


async def test_every_node_class_field_reaches_the_launch(aws, account, cloud):
    """Covers T418."""
    account.configure(tags={"cost-center": "1", "team": "all"})
    volume = BlockDevice(
        volume_size="100G", volume_type="io2", iops=3000, encrypted=True, kms_key_id="key"
    )
    fields = node_class(
        user_data="#!/bin/bash\necho hello",
        instance_profile="custom",
        tags={"team": "shop", "Name": "worker"},
        context="reserved",
        detailed_monitoring=True,
        metadata_options=MetadataOptions(http_put_response_hop_limit=1, http_tokens="optional"),
        block_device_mappings=(BlockDeviceMapping(device_name="/dev/xvda", ebs=volume),),
        kubelet=KubeletConfiguration(max_pods=12),
    )
    taint = Taint(key="dedicated", value="shop", effect="NoSchedule")

    instance = await cloud.create(launch_request(node_class=fields, taints=(taint,)))

    launch, (fleet,) = only_launch(aws), aws.calls_to("ec2:CreateFleet")
    template, node = launch.template, bootstrap_parser.parse(launch.user_data)
    assert template["IamInstanceProfile"] == {"Name": "custom"}
    assert template["NetworkInterfaces"] == [{"DeviceIndex": 0, "Groups": [account.group]}]
    assert template["Monitoring"] == {"Enabled": True}
    assert template["MetadataOptions"]["HttpPutResponseHopLimit"] == 1
    assert template["MetadataOptions"]["HttpTokens"] == "optional"
    ebs = {
        "VolumeSize": 94,
        "VolumeType": "io2",
        "Iops": 3000,
        "Encrypted": True,
        "KmsKeyId": "key",
    }
    assert template["BlockDeviceMappings"] == [{"DeviceName": "/dev/xvda", "Ebs": ebs}]
    assert fleet["Context"] == "reserved"
    assert "echo hello" in launch.user_data
    assert (node.endpoint, node.max_pods, node.taints) == (account.eks["endpoint"], 12, (taint,))
    assert node.labels[names.CAPACITY_TYPE] == names.ON_DEMAND
    assert instance.capacity["pods"] == 12
    assert tags.from_api(account.live_instances()[launch.instance_id]["Tags"]).items() >= {
        ("cost-center", "1"),
        ("team", "shop"),
        ("Name", "worker"),
        (names.PROVISIONER_NAME, "default"),
        ("kubernetes.io/cluster/shop", "owned"),
        (tags.MANAGED_BY, "shop"),
        (tags.LAUNCH_TOKEN, "uid-1"),
    }


@pytest.mark.parametrize(
    ("family", "volumes"),
    [("AL2023", {"/dev/xvda": 20}), ("Bottlerocket", {"/dev/xvda": 4, "/dev/xvdb": 20})],
)
async def test_defaults(aws, cloud, family, volumes):
    await cloud.create(launch_request(node_class=node_class(family), types=["m5.large"]))

    template, (fleet,) = only_launch(aws).template, aws.calls_to("ec2:CreateFleet")
    mappings = {item["DeviceName"]: item["Ebs"] for item in template["BlockDeviceMappings"]}
    assert {device: ebs["VolumeSize"] for device, ebs in mappings.items()} == volumes
    assert all(ebs["Encrypted"] for ebs in mappings.values())
    assert template["IamInstanceProfile"] == {"Name": "nodes"}
    assert template["MetadataOptions"]["HttpTokens"] == "required"
    assert fleet["OnDemandOptions"] == {"AllocationStrategy": "lowest-price"}
    assert "Context" not in fleet


async def test_each_type_gets_its_image_and_max_pods(aws, account, cloud):
    await cloud.create(launch_request(types=["m5.large", "m5.xlarge", "m6g.large"]))

    created = {
        call["LaunchTemplateName"]: call["LaunchTemplateData"]
        for call in aws.calls_to("ec2:CreateLaunchTemplate")
    }
    sent = {}
    for config in aws.calls_to("ec2:CreateFleet")[0]["LaunchTemplateConfigs"]:
        data = created[config["LaunchTemplateSpecification"]["LaunchTemplateName"]]
        node = bootstrap_parser.parse(only_launch(aws)._replace(template=data).user_data)
        sent |= {
            row["InstanceType"]: (row["ImageId"], node.max_pods) for row in config["Overrides"]
        }
    amd64, arm64 = (account.images[IMAGE_PARAMETERS[arch][1]] for arch in ("x86_64", "arm64"))
    assert sent == {"m5.large": (amd64, 29), "m5.xlarge": (amd64, 58), "m6g.large": (arm64, 29)}


async def test_cluster_settings_replace_eks_discovery(aws, account, cloud):
    aws.fail("eks:DescribeCluster", "AccessDeniedException", times=99, status=403)
    account.configure(cluster_endpoint="https://api.example", cluster_ca_bundle="Y2E=")
    images = {"aws-ids": aws.add_image("mine", owner="self")}
    selectors = SelectorTerms(
        family="AL2", images=images, subnets=SELECTOR, security_groups=SELECTOR
    )

    await cloud.create(launch_request(node_class=node_class("AL2", selectors=selectors)))

    node = bootstrap_parser.parse(only_launch(aws).user_data)
    assert (node.endpoint, node.ca_bundle) == ("https://api.example", "Y2E=")


async def test_throttled_eks_discovery_launches_no_node_with_a_guessed_dns(aws, account, cloud):
    aws.fail("eks:DescribeCluster", "TooManyRequestsException", times=99, status=429)
    account.configure(cluster_endpoint="https://api.example", cluster_ca_bundle="Y2E=")
    images = {"aws-ids": aws.add_image("mine", owner="self")}
    selectors = SelectorTerms(
        family="AL2", images=images, subnets=SELECTOR, security_groups=SELECTOR
    )

    with pytest.raises(CloudError, match="eks:DescribeCluster"):
        await cloud.create(launch_request(node_class=node_class("AL2", selectors=selectors)))

    assert account.live_instances() == {}


def custom_class(aws):
    images = {"aws-ids": aws.add_image("mine", owner="self")}
    selectors = SelectorTerms(
        family="Custom", images=images, subnets=SELECTOR, security_groups=SELECTOR
    )
    return node_class("Custom", selectors=selectors, user_data="join")


async def test_custom_family_launches_without_access_to_eks(aws, cloud):
    aws.fail("eks:DescribeCluster", "AccessDeniedException", times=99, status=403)

    for token in ("a", "b"):
        await cloud.create(launch_request(token, types=["m5.large"], node_class=custom_class(aws)))

    assert [launch.user_data for launch in aws.fleets.launches.values()] == ["join", "join"]
    assert len(aws.calls_to("eks:DescribeCluster")) == 1


@pytest.mark.parametrize("is_custom", [False, True])
async def test_ipv6_cluster_gets_a_primary_ipv6_address(aws, account, cloud, is_custom):
    cluster = account.eks | {"kubernetesNetworkConfig": {"serviceIpv6Cidr": "fd00:1::/108"}}
    aws.handlers["eks:DescribeCluster"] = lambda _: {"cluster": cluster}
    fields = custom_class(aws) if is_custom else node_class()

    await cloud.create(launch_request(types=["m5.large"], node_class=fields))

    assert only_launch(aws).template["NetworkInterfaces"][0]["PrimaryIpv6"] is True
    assert ("fd00:1::a" in only_launch(aws).user_data) != is_custom


@pytest.mark.parametrize("family", ["AL2", "AL2023", "Bottlerocket"])
async def test_a_node_that_registers_with_its_taints_is_not_given_them_again(aws, cloud, family):
    startup = (Taint(key="node.cilium.io/agent-not-ready", value="true", effect="NoExecute"),)
    request = launch_request(types=["m5.large"], node_class=node_class(family), taints=startup)

    instance = await cloud.create(request)

    node = bootstrap_parser.parse(only_launch(aws).user_data)
    assert (node.taints, node.labels[names.DO_NOT_SYNC_TAINTS]) == (startup, "true")
    assert names.DO_NOT_SYNC_TAINTS not in instance.labels


@pytest.mark.parametrize(
    ("label", "requirement", "expected"),
    [
        ("dedicated", None, "dedicated"),
        (None, ("In", ("dedicated",)), "dedicated"),
        (None, ("NotIn", ("default",)), "dedicated"),
        (None, ("In", ("dedicated", "default")), "default"),
        (None, ("Exists", ()), "default"),
        (None, ("DoesNotExist", ()), None),
    ],
)
async def test_tenancy_becomes_the_placement(aws, cloud, label, requirement, expected):
    key = names.INSTANCE_TENANCY
    request = launch_request(types=["m5.large"], labels={key: label} if label else {})
    if requirement:
        request = replace(request, requirements=(*request.requirements, (key, *requirement)))

    instance = await cloud.create(request)

    placement = {"Tenancy": "dedicated"} if expected == "dedicated" else None
    assert only_launch(aws).template.get("Placement") == placement
    assert instance.labels.get(key) == expected


async def test_an_unknown_tenancy_launches_nothing(account, cloud):
    with pytest.raises(CloudError, match="is 'host'; set it to default or dedicated"):
        await cloud.create(launch_request(labels={names.INSTANCE_TENANCY: "host"}))

    assert account.live_instances() == {}


@pytest.mark.parametrize(
    ("instance_type", "requested", "cards"),
    [
        ("c5n.9xlarge", 0, []),
        ("c5n.9xlarge", 1, [0]),
        ("p4d.24xlarge", 1, [0, 1, 2, 3]),
        ("p6-b300.48xlarge", 16, list(range(1, 17))),
    ],
)
async def test_efa_interfaces_are_attached_on_request(
    aws, account, cloud, instance_type, requested, cards
):
    aws.instance_types = [instance_type]

    instance = await cloud.create(launch_request(requests={EFA: requested}))

    (created,) = aws.calls_to("ec2:CreateLaunchTemplate")
    interfaces = created["LaunchTemplateData"]["NetworkInterfaces"]
    efas = [item for item in interfaces if item.get("InterfaceType") == "efa"]
    assert [item.get("NetworkCardIndex", 0) for item in efas] == cards
    assert [item["DeviceIndex"] for item in interfaces] == [0] + [1] * (len(interfaces) - 1)
    assert all(item["Groups"] == [account.group] for item in interfaces)
    assert instance.allocatable.get(EFA, 0) == len(cards)


async def test_user_managed_launch_template_is_used_as_it_is(aws, cloud):
    data = {"ImageId": aws.add_image("mine", owner="self")}
    aws.boto("ec2").create_launch_template(LaunchTemplateName="mine", LaunchTemplateData=data)
    selectors = SelectorTerms(subnets=SELECTOR, is_launch_template=True)

    await cloud.create(
        launch_request(node_class=node_class(launch_template="mine", selectors=selectors))
    )

    assert only_launch(aws).template == data
    assert "ImageId" not in only_launch(aws).override
    assert aws.calls_to("ec2:CreateLaunchTemplate") == []


async def test_spot_is_preferred_unless_it_costs_more_than_on_demand(aws, cloud):
    """Covers T429."""
    instance = await cloud.create(
        launch_request(types=["m5.large", "m5.4xlarge"], capacity_types=BOTH)
    )

    (fleet,) = aws.calls_to("ec2:CreateFleet")
    assert instance.capacity_type == names.SPOT
    assert fleet["SpotOptions"] == {"AllocationStrategy": "price-capacity-optimized"}
    assert {row["InstanceType"] for row in overrides(fleet)} == {"m5.large"}


async def test_metal_and_gpu_types_are_sent_only_when_nothing_else_fits(aws, cloud):
    await cloud.create(launch_request("a", types=["m5.large", "m5.metal", "g4dn.xlarge"]))
    await cloud.create(launch_request("b", requests={names.GPU: 1}))

    sent = [
        {row["InstanceType"] for row in overrides(fleet)}
        for fleet in aws.calls_to("ec2:CreateFleet")
    ]
    assert sent == [{"m5.large"}, {"g4dn.xlarge"}]


async def test_only_the_60_cheapest_types_are_sent(aws, cloud):
    """Covers T430."""
    families = ("m5", "m5a", "m6i", "m6a", "c6i", "c6a", "r5", "r5a", "r6i", "r6a")
    sizes = ("large", "xlarge", "2xlarge", "4xlarge", "8xlarge", "12xlarge", "16xlarge")
    aws.instance_types = [f"{family}.{size}" for size in sizes for family in families]
    aws.on_demand_prices = {name: 1 + rank for rank, name in enumerate(aws.instance_types)}

    await cloud.create(launch_request())

    sent = {row["InstanceType"] for row in overrides(aws.calls_to("ec2:CreateFleet")[0])}
    assert sent == set(aws.instance_types[:60])


async def test_unavailable_spot_offerings_are_not_tried_again(aws, account, cloud):
    avoid = tuple(OfferingName("m5.large", zone, names.SPOT) for zone in account.subnets)

    instance = await cloud.create(
        launch_request(types=["m5.large"], capacity_types=BOTH, avoid=avoid)
    )

    assert instance.capacity_type == names.ON_DEMAND
    assert len(aws.calls_to("ec2:CreateFleet")) == 1


async def test_successful_launch_reports_unavailable_offerings(aws, cloud):
    """Covers T428."""
    aws.fleets.exhaust_capacity("m5.large")

    instance = await cloud.create(launch_request(types=["m5.large", "m5.xlarge"]))

    assert instance.instance_type == "m5.xlarge"
    assert {
        (name.instance_type, name.capacity_type) for name in instance.unavailable_offerings
    } == {("m5.large", names.ON_DEMAND)}


@pytest.mark.parametrize(
    ("code", "remedy"),
    [
        ("VcpuLimitExceeded", "quota"),
        ("InsufficientFreeAddressesInSubnet", "more subnets"),
        ("AuthFailure.ServiceLinkedRoleCreationNotPermitted", "spot.amazonaws.com"),
    ],
)
async def test_capacity_errors_that_need_action_name_it(aws, cloud, code, remedy):
    aws.fleets.exhaust_capacity(zone="us-east-1a")
    aws.fleets.exhaust_capacity(code=code)

    with pytest.raises(CloudError, match=remedy) as raised:
        await cloud.create(launch_request(types=["m5.large"], capacity_types=[names.SPOT]))

    assert (raised.value.kind, raised.value.keeps_token) == ("insufficient-capacity", False)
    assert len(raised.value.sold_out) == 3


@pytest.mark.parametrize(
    ("code", "sold_out"), [("InvalidFleetConfiguration", 3), ("SomethingNew", 2)]
)
async def test_an_unfamiliar_spot_error_still_falls_back_to_on_demand(aws, cloud, code, sold_out):
    aws.fleets.exhaust_capacity(zone="us-east-1a", capacity_type=names.SPOT, code=code)
    aws.fleets.exhaust_capacity(capacity_type=names.SPOT)

    instance = await cloud.create(launch_request(types=["m5.large"], capacity_types=BOTH))

    assert instance.capacity_type == names.ON_DEMAND
    assert len(instance.unavailable_offerings) == sold_out


@pytest.mark.parametrize(
    ("code", "kind"), [("SomethingNew", "failed"), ("RequestLimitExceeded", "rate-limited")]
)
async def test_a_failed_launch_still_reports_the_offerings_without_capacity(aws, cloud, code, kind):
    aws.fleets.exhaust_capacity(capacity_type=names.SPOT)
    aws.fleets.exhaust_capacity(zone="us-east-1a", code=code)
    aws.fleets.exhaust_capacity()

    with pytest.raises(CloudError, match=code) as raised:
        await cloud.create(launch_request(types=["m5.large"], capacity_types=BOTH))

    assert (raised.value.kind, len(raised.value.sold_out)) == (kind, 5)


async def test_custom_prices_set_the_priorities(aws, account):
    book = PriceBook(
        name="ours", listed={("m5.xlarge", "*", names.ON_DEMAND): 0.01}, fallback_factor=1.0
    )

    async with account.connect(price_book=book) as cloud:
        await cloud.create(launch_request(types=["m5.large", "m5.xlarge"]))

    (fleet,) = aws.calls_to("ec2:CreateFleet")
    assert fleet["OnDemandOptions"] == {"AllocationStrategy": "prioritized"}
    assert min(overrides(fleet), key=lambda row: row["Priority"])["InstanceType"] == "m5.xlarge"


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"user_data": "SECRET" * 3000}, "awsnodetemplate/default.*userData"),
        ({"family": "Bottlerocket", "user_data": "SECRET = ["}, "awsnodetemplate/default.*TOML"),
        ({"tags": {"aws:mine": "x"}}, "spec.tags.*'aws:mine'"),
        ({"tags": {f"t{n}": "x" for n in range(45)}}, "spec.tags.*remove 1"),
        ({"selectors": None}, "spec.providerRef"),
        (
            {
                "selectors": SelectorTerms(
                    family="AL2", subnets={"a": "b"}, security_groups=SELECTOR
                )
            },
            "spec.subnetSelector matches nothing",
        ),
    ],
)
async def test_invalid_node_class_launches_nothing(account, cloud, fields, message):
    with pytest.raises(CloudError, match=message) as raised:
        await cloud.create(launch_request(node_class=node_class(**fields)))

    assert raised.value.kind == "invalid"
    assert "SECRET" not in raised.value.message
    assert account.live_instances() == {}


async def test_missing_instance_profile_names_both_places(account, cloud):
    account.configure(default_instance_profile="")

    with pytest.raises(CloudError, match=r"spec\.instanceProfile.*aws\.defaultInstanceProfile"):
        await cloud.create(launch_request())


async def test_unknown_eks_cluster_names_the_setting(account, cloud):
    account.cluster = "typo"

    with pytest.raises(CloudError, match=r"'typo' does not exist in us-east-1.*aws\.clusterName"):
        await cloud.create(launch_request())


async def test_equal_launches_share_a_template_across_restarts(aws, account, cloud):
    await cloud.create(launch_request("a", types=["m5.large"], node_claim="a"))
    await cloud.create(launch_request("b", types=["m5.large"], node_claim="b"))
    assert len(aws.calls_to("ec2:CreateLaunchTemplate")) == 1

    async with account.connect() as restarted:
        await restarted.create(launch_request("c", types=["m5.large"]))

    assert len(aws.boto("ec2").describe_launch_templates()["LaunchTemplates"]) == 1


async def test_deleted_launch_template_is_recreated(aws, account, cloud):
    await cloud.create(launch_request("a", types=["m5.large"]))
    name = aws.calls_to("ec2:CreateLaunchTemplate")[0]["LaunchTemplateName"]
    aws.boto("ec2").delete_launch_template(LaunchTemplateName=name)

    await cloud.create(launch_request("b", types=["m5.large"]))

    assert len(account.live_instances()) == 2


async def test_only_the_clusters_unused_templates_are_deleted(aws, cloud):
    def remaining():
        items = aws.boto("ec2").describe_launch_templates()["LaunchTemplates"]
        return {item["LaunchTemplateName"] for item in items}

    await cloud.create(launch_request("a", types=["m5.large"]))
    unused = remaining()
    await cloud.create(launch_request("b", types=["m5.large"], cluster="other"))
    aws.clock.advance(UNUSED_TTL_S)
    await cloud.create(launch_request("c", types=["m5.xlarge"]))
    before = remaining()

    await cloud._templates.delete_unused("shop")

    assert remaining() == before - unused
    assert len(remaining()) == 2


async def test_request_that_no_type_fits_is_invalid(aws, cloud):
    """Karpenter reports insufficient capacity; here the Machine stays and shows the cause.

    Covers T414.
    """
    with pytest.raises(CloudError, match=r"no instance type .* fits cpu=1000") as raised:
        await cloud.create(launch_request(requests={"cpu": 10**6}))

    assert raised.value.kind == "invalid"
    assert aws.calls_to("ec2:CreateFleet") == []
