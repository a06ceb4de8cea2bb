"""Discovery and launches for the fields that an EC2NodeClass has and an AWSNodeTemplate lacks."""

import json
from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from tests.support.aws import policy
from tests.support.aws.account import CLUSTER, VERSION, Account, ec2_node_class, launch_request
from unmoor.cloud.aws import instance_profiles, tags
from unmoor.cloud.aws.launch_templates import UNUSED_TTL_S
from unmoor.model import names
from unmoor.model.karpenter.node_class import NodeClass, NodeClassSpec
from unmoor.runtime.ports import CloudError

EKS = f"/aws/service/eks/optimized-ami/{VERSION}"


@pytest.fixture
def account(aws):
    return Account(aws)


@pytest.fixture
async def cloud(account):
    async with account.connect() as connected:
        yield connected


async def launch(aws, cloud, node_class, attempt="uid-1", instance_type="m5.large"):
    request = launch_request(attempt, types=[instance_type], node_class=node_class)
    instance = await cloud.create(request)
    return instance, aws.fleets.launches[instance.provider_id.rpartition("/")[2]]


def kubelet_config(launched):
    line = next(line for line in launched.user_data.splitlines() if '"NodeConfig"' in line)
    return json.loads(line)["spec"]["kubelet"]["config"]


def ids(items):
    return sorted(item.id for item in items)


async def test_terms_are_alternatives(aws, account, cloud):
    ec2, (first, second, _) = aws.boto("ec2"), account.subnets.values()
    ec2.create_tags(Resources=[first, second], Tags=[{"Key": "tier", "Value": "a"}])
    named = ec2.create_security_group(GroupName="extra-1", Description="x")["GroupId"]
    node_class = ec2_node_class(
        subnetSelectorTerms=[{"tags": {"no": "match"}}, {"id": first}, {"tags": {"tier": "*"}}],
        securityGroupSelectorTerms=[{"name": "extra-*"}, {"id": account.group}],
    )

    selection = await cloud.discover(node_class.selectors)

    assert ids(selection.subnets) == sorted([first, second])
    assert ids(selection.security_groups) == sorted([named, account.group])


async def test_the_newest_image_of_all_terms_wins_for_each_architecture(aws, cloud):
    def add(name, month, architecture="x86_64", **fields):
        created = datetime(2025, month, 1, tzinfo=UTC)
        return aws.add_image(name, architecture, created=created, **fields)

    old = add("old", 1)
    new = add("node-2", 2, owner="999999999999", tags={names.INSTANCE_CATEGORY: "c"})
    arm = aws.ssm_parameters["/images/arm"] = add("arm", 1, "arm64")
    aws.ssm_parameters["/images/text"] = "not an image"
    terms = [{"ssmParameter": f"/images/{name}"} for name in ("arm", "text", "missing")]
    terms += [{"id": old}, {"name": "node-*", "owner": "999999999999"}]

    node_class = ec2_node_class(amiFamily="AL2023", amiSelectorTerms=terms)

    assert ids((await cloud.discover(node_class.selectors)).images) == sorted([new, arm])


@pytest.mark.parametrize(
    ("alias", "parameter"),
    [
        (
            "al2023@v1",
            f"{EKS}/amazon-linux-2023/arm64/nvidia/amazon-eks-node-al2023-arm64-nvidia-{VERSION}-v1",
        ),
        ("al2@v1", f"{EKS}/amazon-linux-2/amazon-eks-node-{VERSION}-v1"),
        ("al2@v1", f"{EKS}/amazon-linux-2-arm64/amazon-eks-arm64-node-{VERSION}-v1"),
        ("bottlerocket@v1.40.0", f"/aws/service/bottlerocket/aws-k8s-{VERSION}/arm64/1.40.0"),
    ],
)
async def test_an_alias_pins_a_release(aws, cloud, alias, parameter):
    image = aws.ssm_parameters[f"{parameter}/image_id"] = aws.add_image("pinned")

    selection = await cloud.discover(ec2_node_class(amiSelectorTerms=[{"alias": alias}]).selectors)

    assert ids(selection.images) == [image]


async def test_a_launch_applies_the_class(aws, account, cloud):
    volume = {"snapshotID": "snap-1", "volumeInitializationRate": 200}
    node_class = ec2_node_class(
        kubelet={"maxPods": 20, "registryPullQPS": 10},
        associatePublicIPAddress=False,
        ipPrefixCount=2,
        instanceStorePolicy="RAID0",
        blockDeviceMappings=[
            {"deviceName": "/dev/xvda", "ebs": volume},
            {"deviceName": "/dev/xvdz", "rootVolume": True, "ebs": {"volumeSize": "90Gi"}},
        ],
    )

    instance, launched = await launch(aws, cloud, node_class)

    data = aws.calls_to("ec2:CreateLaunchTemplate")[0]["LaunchTemplateData"]
    assert data["MetadataOptions"]["HttpPutResponseHopLimit"] == 1
    assert data["BlockDeviceMappings"][0]["Ebs"]["VolumeInitializationRate"] == 200
    interface = data["NetworkInterfaces"][0]
    assert (interface["AssociatePublicIpAddress"], interface["Ipv4PrefixCount"]) == (False, 2)
    assert kubelet_config(launched).items() >= {"maxPods": 20, "registryPullQPS": 10}.items()
    assert "RAID0" in launched.user_data
    assert instance.capacity["ephemeral-storage"] == 90 * 2**30
    instance_tags = tags.from_api(account.live_instances()[launched.instance_id]["Tags"])
    assert instance_tags[names.EC2_NODE_CLASS] == "default"
    assert instance_tags[names.EKS_CLUSTER_TAG] == CLUSTER
    assert instance_tags[names.NODE_CLAIM_TAG] == "default-abc"


@pytest.mark.parametrize(
    ("instance_type", "pods", "memory"), [("m5.large", 16, "432Mi"), ("m5.4xlarge", 110, "1472Mi")]
)
async def test_expressions_are_evaluated_for_each_type(aws, cloud, instance_type, pods, memory):
    kubelet = {"maxPods": "min(110, vcpus * 8)", "kubeReserved": {"memory": "11 * max_pods + 255"}}

    instance, launched = await launch(
        aws, cloud, ec2_node_class(kubelet=kubelet), "a", instance_type
    )

    config = kubelet_config(launched)
    assert (config["maxPods"], config["kubeReserved"]) == (pods, {"memory": memory})
    assert instance.allocatable["pods"] == pods
    reserved_mib = (instance.capacity["memory"] - instance.allocatable["memory"]) // 2**20
    assert reserved_mib == int(memory.removesuffix("Mi")) + 100


@pytest.mark.parametrize(("current", "expected"), [("shop_123", "shop_123"), ("other", "nodes")])
async def test_a_role_uses_the_profile_in_the_status_or_the_default(
    aws, account, cloud, current, expected
):
    account.add_role("node", "eks-node-group", "nodes", "shop_123")
    account.add_role("earlier", "other")

    _, launched = await launch(
        aws, cloud, ec2_node_class({"instanceProfile": current}, role="node")
    )

    assert launched.template["IamInstanceProfile"]["Name"] == expected
    assert not aws.calls_to("iam:CreateInstanceProfile")


async def test_a_launch_creates_a_profile_and_discovery_does_not(aws, account, cloud):
    account.add_role("node", "eks-node-group")
    node_class = ec2_node_class(role="node")
    name = (await cloud.discover(node_class.selectors)).choose_profile("")
    assert not aws.calls_to("iam:CreateInstanceProfile")

    aws.fail("iam:AddRoleToInstanceProfile", "AccessDenied", status=403)
    with pytest.raises(CloudError, match="allow iam:AddRoleToInstanceProfile"):
        await launch(aws, cloud, node_class)
    for token in ("a", "b"):
        _, launched = await launch(aws, cloud, node_class, token)
        assert launched.template["IamInstanceProfile"]["Name"] == name

    profile = aws.boto("iam").get_instance_profile(InstanceProfileName=name)["InstanceProfile"]
    assert [role["RoleName"] for role in profile["Roles"]] == ["node"]


def list_profiles(aws):
    profiles = aws.boto("iam").list_instance_profiles()["InstanceProfiles"]
    return {p["InstanceProfileName"]: [role["RoleName"] for role in p["Roles"]] for p in profiles}


async def test_a_profile_is_deleted_once_no_instance_or_class_uses_it(aws, account, cloud):
    async def clean_up(after_s):
        aws.clock.advance(after_s)
        await cloud.delete_unused()
        return list(list_profiles(aws).values())

    account.add_role("node")
    node_class = ec2_node_class(role="node")
    aws.fleets.lag_s = 60
    instance, _ = await launch(aws, cloud, node_class)
    assert await clean_up(0) == [["node"]], "EC2 does not show the instance yet"
    assert await clean_up(UNUSED_TTL_S) == [["node"]], "the instance runs"

    await cloud.terminate(instance.provider_id)
    await cloud.discover(node_class.selectors)
    assert await clean_up(0) == [["node"]], "the class still exists"

    aws.fail("iam:DeleteInstanceProfile", "AccessDenied", status=403)
    assert await clean_up(UNUSED_TTL_S) == [[]]
    assert await clean_up(0) == []


async def test_a_deleted_profile_is_created_again_although_discovery_lists_it(aws, account, cloud):
    account.add_role("node")
    node_class = ec2_node_class(role="node")
    instance, _ = await launch(aws, cloud, node_class)
    await cloud.terminate(instance.provider_id)
    aws.clock.advance(UNUSED_TTL_S)
    assert (await cloud.discover(node_class.selectors)).role_profiles
    timing = replace(account.settings.timing, discovery_ttl_s=2 * UNUSED_TTL_S)
    account.settings = replace(account.settings, timing=timing)
    aws.clock.advance(UNUSED_TTL_S)
    await cloud.delete_unused()
    assert list_profiles(aws) == {}

    _, launched = await launch(aws, cloud, node_class, "again")

    assert list_profiles(aws) == {launched.template["IamInstanceProfile"]["Name"]: ["node"]}


@pytest.mark.parametrize("named_by", ["class", "setting"])
async def test_an_own_profile_is_kept_while_it_is_named(aws, account, named_by):
    account.add_role("node")
    classes = []
    async with account.connect(node_classes=lambda: classes) as cloud:
        instance, _ = await launch(aws, cloud, ec2_node_class(role="node"))
        await cloud.terminate(instance.provider_id)
        [name] = list_profiles(aws)
        if named_by == "class":
            classes.append(NodeClass(spec=NodeClassSpec(instance_profile=name)))
        else:
            account.configure(default_instance_profile=name)
        aws.clock.advance(UNUSED_TTL_S)
        await cloud.delete_unused()
        assert list_profiles(aws) == {name: ["node"]}

        classes.clear()
        account.configure(default_instance_profile="nodes")
        aws.clock.advance(UNUSED_TTL_S)
        await cloud.delete_unused()
        assert list_profiles(aws) == {}


async def test_a_profile_that_another_region_has_not_given_its_role_yet_is_kept(aws, cloud):
    name = instance_profiles.build_name("eu-west-1", CLUSTER, "node")
    aws.boto("iam").create_instance_profile(InstanceProfileName=name, Path=f"/unmoor/{CLUSTER}/")

    await cloud.delete_unused()

    assert list_profiles(aws) == {name: []}


async def test_profiles_of_users_other_clusters_and_other_regions_are_kept(aws, account, cloud):
    account.add_role("node", "mine")
    iam = aws.boto("iam")
    iam.create_instance_profile(InstanceProfileName="empty")
    for region, cluster in (("eu-west-1", CLUSTER), ("us-east-1", "other")):
        name = instance_profiles.build_name(region, cluster, "node")
        iam.create_instance_profile(InstanceProfileName=name, Path=f"/unmoor/{cluster}/")
        iam.add_role_to_instance_profile(InstanceProfileName=name, RoleName="node")
    before = list_profiles(aws)

    await cloud.delete_unused()

    assert list_profiles(aws) == before


async def test_a_missing_role_launches_nothing(aws, cloud):
    aws.fail("iam:ListInstanceProfilesForRole", "NoSuchEntity", status=404)  # moto lists nothing

    with pytest.raises(CloudError, match=r"ec2nodeclass/default: spec\.role matches nothing"):
        await launch(aws, cloud, ec2_node_class(role="missing"))


async def test_karpenter_instances_can_be_terminated_but_are_not_collected(aws, account, cloud):
    def start(cluster):
        instance_tags = {
            f"{tags.CLUSTER_PREFIX}{cluster}": "owned",
            names.EKS_CLUSTER_TAG: cluster,
            names.NODE_POOL: "default",
            names.EC2_NODE_CLASS: "default",
        }
        context = policy.tag_context("ResourceTag", instance_tags)
        arn = policy.ec2_arn("instance")
        is_allowed = policy.Stack(CLUSTER).allows("ec2:TerminateInstances", arn, context)
        assert is_allowed == (cluster == CLUSTER)
        (item,) = aws.boto("ec2").run_instances(
            ImageId=aws.add_image("node"),
            MinCount=1,
            MaxCount=1,
            TagSpecifications=tags.specifications(["instance"], instance_tags),
        )["Instances"]
        return f"aws:///{item['Placement']['AvailabilityZone']}/{item['InstanceId']}"

    own, foreign = start(CLUSTER), start("other")

    assert await cloud.list(CLUSTER) == ()
    await cloud.terminate(own)
    with pytest.raises(CloudError, match="tagged for cluster other"):
        await cloud.terminate(foreign)
    assert list(account.live_instances()) == [foreign.rpartition("/")[2]]
