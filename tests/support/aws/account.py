"""An account with an EKS cluster, tagged subnets, a security group and published images."""

from contextlib import asynccontextmanager
from itertools import product

import msgspec
from msgspec.structs import replace

from tests.support.aws.fake import ACCOUNT, ZONES
from tests.support.model import v1_manifests
from unmoor.cloud import plugins
from unmoor.model import names
from unmoor.model.cloudprovider.types import LaunchRequest
from unmoor.model.config.settings import AWSSettings, Settings
from unmoor.model.karpenter.discovery import SelectorTerms
from unmoor.model.karpenter.launch_config import LaunchConfig, from_node_class
from unmoor.model.karpenter.node_class import NodeClass

CLUSTER = "shop"
VERSION = "1.32"
SELECTOR = {"team": "shop"}
SETTINGS = Settings(aws=AWSSettings(cluster_name=CLUSTER, default_instance_profile="nodes"))
_EKS = f"/aws/service/eks/optimized-ami/{VERSION}"
IMAGE_PARAMETERS = {
    "x86_64": (
        f"{_EKS}/amazon-linux-2/recommended/image_id",
        f"{_EKS}/amazon-linux-2023/x86_64/standard/recommended/image_id",
        f"{_EKS}/amazon-linux-2023/x86_64/nvidia/recommended/image_id",
        f"/aws/service/bottlerocket/aws-k8s-{VERSION}/x86_64/latest/image_id",
    ),
    "arm64": (
        f"{_EKS}/amazon-linux-2-arm64/recommended/image_id",
        f"{_EKS}/amazon-linux-2023/arm64/standard/recommended/image_id",
    ),
}


class Account:
    """``subnets`` by zone; ``images`` by SSM parameter."""

    def __init__(self, aws, cluster=CLUSTER, version=VERSION):
        self.aws, self.cluster, self.settings = aws, cluster, SETTINGS
        ec2 = aws.boto("ec2")
        self.subnets = {
            subnet["AvailabilityZone"]: subnet["SubnetId"]
            for subnet in ec2.describe_subnets()["Subnets"]
            if subnet["AvailabilityZone"] in ZONES
        }
        self.group = ec2.create_security_group(GroupName="nodes", Description="nodes")["GroupId"]
        tags = [{"Key": key, "Value": value} for key, value in SELECTOR.items()]
        ec2.create_tags(Resources=[*self.subnets.values(), self.group], Tags=tags)
        self.eks = aws.boto("eks").create_cluster(
            name=cluster,
            version=version,
            roleArn=f"arn:aws:iam::{ACCOUNT}:role/eks",
            resourcesVpcConfig={"subnetIds": list(self.subnets.values())},
        )["cluster"]
        self.images = aws.ssm_parameters
        self.publish_images()

    def publish_images(self):
        """Point every SSM alias at a new image."""
        for architecture, parameters in IMAGE_PARAMETERS.items():
            for parameter in parameters:
                self.images[parameter] = self.aws.add_image("eks-node", architecture)

    def publish_release(self, alias):
        """Publish the images of an alias such as al2023@v20260101, and return their IDs."""
        (family, release), version = alias.split("@"), self.eks["version"]
        images = set()
        for arch, variant in product(IMAGE_PARAMETERS, ("standard", "nvidia")):
            if family == "bottlerocket":
                flavor = f"aws-k8s-{version}-{variant}".removesuffix("-standard")
                name = f"bottlerocket-{flavor}-{arch}-{release}"
                path = f"bottlerocket/{flavor}/{arch}/{release.removeprefix('v')}"
            else:
                name = f"amazon-eks-node-al2023-{arch}-{variant}-{version}-{release}"
                path = f"eks/optimized-ami/{version}/amazon-linux-2023/{arch}/{variant}/{name}"
            image = self.images[f"/aws/service/{path}/image_id"] = self.aws.add_image(name, arch)
            images.add(image)
        return images

    def add_role(self, name, *profiles):
        """Create an IAM role and instance profiles that hold it."""
        iam = self.aws.boto("iam")
        iam.create_role(RoleName=name, AssumeRolePolicyDocument="{}")
        for profile in profiles:
            iam.create_instance_profile(InstanceProfileName=profile)
            iam.add_role_to_instance_profile(InstanceProfileName=profile, RoleName=name)

    @asynccontextmanager
    async def connect(self, **context):
        """Start a provider with empty caches, as a restarted controller does."""
        context = plugins.CloudContext(
            clock=self.aws.clock,
            settings=lambda: self.settings,
            cluster=lambda: self.cluster,
            **context,
        )
        async with plugins.load("aws")(context) as cloud:
            yield cloud

    def configure(self, **aws_settings):
        self.settings = replace(self.settings, aws=replace(self.settings.aws, **aws_settings))

    def live_instances(self):
        """Query moto directly, so that simulated lag does not hide an instance."""
        state = {"Name": "instance-state-name", "Values": ["pending", "running", "stopped"]}
        reservations = self.aws.boto("ec2").describe_instances(Filters=[state])["Reservations"]
        return {item["InstanceId"]: item for group in reservations for item in group["Instances"]}


def node_class(family="AL2023", **fields):
    selectors = SelectorTerms(family=family, subnets=SELECTOR, security_groups=SELECTOR)
    return LaunchConfig(
        **{"name": "default", "ami_family": family, "selectors": selectors, **fields}
    )


def ec2_node_class(status=None, **spec):
    """Return the launch settings of an EC2NodeClass that selects this account's resources."""
    terms = [{"tags": SELECTOR}]
    identity = {} if "role" in spec else {"role": None, "instanceProfile": "nodes"}
    spec = {"subnetSelectorTerms": terms, "securityGroupSelectorTerms": terms} | identity | spec
    manifest = v1_manifests.ec2_node_class(**spec) | {"status": status or {}}
    return from_node_class(msgspec.convert(manifest, NodeClass))


def launch_request(attempt="uid-1", *, types=(), capacity_types=(names.ON_DEMAND,), **fields):
    requirements = [(names.CAPACITY_TYPE, "In", tuple(capacity_types))]
    requirements += [(names.INSTANCE_TYPE, "In", tuple(types))] if types else []
    defaults = {
        "cluster": CLUSTER,
        "node_claim": "default-abc",
        "requirements": tuple(requirements),
        "requests": {"cpu": 500, "pods": 1},
        "labels": {names.PROVISIONER_NAME: "default"},
        "tags": {names.PROVISIONER_NAME: "default"},
        "node_class": node_class(),
    }
    return LaunchRequest(token=attempt, **(defaults | fields))
