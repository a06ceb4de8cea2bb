"""The controller's IAM permissions, as CloudFormation values for the template in ``infra``."""

import json
from collections.abc import Sequence

from unmoor.cloud.aws import tags
from unmoor.model import names
from unmoor.model.core.meta import JSON

PROFILE_PATH_PREFIX = "/unmoor/"
"""The instance profiles that the controller creates are under this path and the cluster's name."""
_CLUSTER = {"Ref": "ClusterName"}
_LAUNCH = ("ec2:CreateFleet", "ec2:RunInstances")
"""EC2 authorizes each instance of a fleet as a RunInstances call."""
_DESCRIBE = (
    "ec2:DescribeImages",
    "ec2:DescribeInstanceStatus",
    "ec2:DescribeInstanceTypeOfferings",
    "ec2:DescribeInstanceTypes",
    "ec2:DescribeInstances",
    "ec2:DescribeLaunchTemplates",
    "ec2:DescribeSecurityGroups",
    "ec2:DescribeSpotPriceHistory",
    "ec2:DescribeSubnets",
)
_IMAGE_PARAMETERS = ("eks/optimized-ami", "bottlerocket", "ami-windows-latest")
_TAGGED_AT_LAUNCH = ("fleet", "instance", "volume")
_TAGGED_BY_LAUNCH_TEMPLATE = ("network-interface", "spot-instances-request")
"""These resources get no ownership tags if the user manages the launch template."""
_USED_AT_LAUNCH = (
    *("image", "snapshot", "subnet", "security-group", "launch-template"),
    *("key-pair", "placement-group", "capacity-reservation"),
)
_WITHOUT_ACCOUNT = ("image", "snapshot")
CLUSTER_ARN = {
    "Fn::Sub": "arn:${AWS::Partition}:eks:${AWS::Region}:${AWS::AccountId}:cluster/${ClusterName}"
}


def make_document(*statements: JSON) -> JSON:
    return {"Version": "2012-10-17", "Statement": list(statements)}


def make_text_document(*statements: JSON) -> JSON:
    """Return a policy document as text, so that CloudFormation substitutes parameters in keys
    too.
    """
    return {"Fn::Sub": json.dumps(make_document(*statements))}


def only_if(condition: str, value: object) -> JSON:
    return {"Fn::If": [condition, value, {"Ref": "AWS::NoValue"}]}


def build_controller_policy() -> JSON:
    """Allow the calls of ``unmoor run --cloud aws``. It may change only resources that it
    created.
    """
    queue_actions = ["sqs:DeleteMessage", "sqs:GetQueueUrl", "sqs:ReceiveMessage"]
    # Pod Identity's session tags are transitive, so the next role needs TagSession too.
    assume_actions = ["sts:AssumeRole", "sts:TagSession"]
    return make_document(
        *_read_statements(),
        *_launch_statements(),
        *_instance_profile_statements(),
        _allow(
            "RemoveOwned",
            ["ec2:DeleteLaunchTemplate", "ec2:TerminateInstances"],
            _ec2_arns("instance", "launch-template"),
            StringEquals={f"aws:ResourceTag/{tags.MANAGED_BY}": _CLUSTER},
        ),
        _allow("ReadInterruptions", queue_actions, {"Fn::GetAtt": ["InterruptionQueue", "Arn"]}),
        only_if("AssumesRole", _allow("AssumeRole", assume_actions, {"Ref": "AssumeRoleArn"})),
    )


def build_adoption_policy() -> JSON:
    """Allow terminating instances that Karpenter launched for the cluster.

    Instances of managed node groups have the cluster tag too, but no pool tag.
    """
    return make_text_document(
        *(
            _allow(
                sid,
                ["ec2:TerminateInstances"],
                _ec2_arn("instance"),
                StringEquals={"aws:ResourceTag/kubernetes.io/cluster/${ClusterName}": "owned"},
                StringLike={f"aws:ResourceTag/{pool_tag}": "*"},
            )
            for sid, pool_tag in (
                ("TerminateAdoptedInstances", names.PROVISIONER_NAME),
                ("TerminateAdoptedV1Instances", names.NODE_POOL),
            )
        )
    )


def _read_statements() -> list[JSON]:
    parameters = [
        {"Fn::Sub": f"arn:${{AWS::Partition}}:ssm:${{AWS::Region}}::parameter/aws/service/{path}/*"}
        for path in _IMAGE_PARAMETERS
    ]
    extra_parameters = {"Fn::Split": [",", {"Ref": "ImageParameterArns"}]}
    in_region = {"aws:RequestedRegion": {"Ref": "AWS::Region"}}
    return [
        _allow("DescribeEC2", _DESCRIBE, "*", StringEquals=in_region),
        # The Price List API is served from other regions.
        _allow("ReadPrices", ["pricing:GetProducts"], "*"),
        _allow("ReadImageParameters", ["ssm:GetParameter"], parameters),
        only_if(
            "HasImageParameters",
            _allow("ReadOwnImageParameters", ["ssm:GetParameter"], extra_parameters),
        ),
        _allow("DescribeCluster", ["eks:DescribeCluster"], CLUSTER_ARN),
    ]


def _launch_statements() -> list[JSON]:
    """Any launch template may be used, but every instance must get the ownership tag."""
    is_tagged = {f"aws:RequestTag/{tags.MANAGED_BY}": _CLUSTER}
    to_ec2 = {"iam:PassedToService": ["ec2.amazonaws.com", "ec2.amazonaws.com.cn"]}
    node_roles = [
        {"Fn::GetAtt": ["NodeRole", "Arn"]},
        only_if("HasWindowsNodes", {"Fn::GetAtt": ["WindowsNodeRole", "Arn"]}),
    ]
    extra_roles = {"Fn::Split": [",", {"Ref": "ExtraNodeRoleArns"}]}
    return [
        _allow(
            "CreateLaunchTemplates",
            ["ec2:CreateLaunchTemplate"],
            _ec2_arns("launch-template"),
            StringEquals=is_tagged,
        ),
        _allow("LaunchTagged", _LAUNCH, _ec2_arns(*_TAGGED_AT_LAUNCH), StringEquals=is_tagged),
        _allow("LaunchWith", _LAUNCH, _ec2_arns(*_USED_AT_LAUNCH, *_TAGGED_BY_LAUNCH_TEMPLATE)),
        _allow(
            "TagOnCreate",
            ["ec2:CreateTags"],
            _ec2_arns("launch-template", *_TAGGED_AT_LAUNCH, *_TAGGED_BY_LAUNCH_TEMPLATE),
            StringEquals={
                "ec2:CreateAction": ["CreateFleet", "CreateLaunchTemplate", "RunInstances"]
            },
        ),
        _allow("PassNodeRole", ["iam:PassRole"], node_roles, StringEquals=to_ec2),
        only_if(
            "HasExtraNodeRoles",
            _allow("PassExtraNodeRoles", ["iam:PassRole"], extra_roles, StringEquals=to_ec2),
        ),
    ]


def _instance_profile_statements() -> list[JSON]:
    """Adding a role to a profile also needs iam:PassRole, so only node roles can be added."""
    iam = "arn:${AWS::Partition}:iam::${AWS::AccountId}"
    own_profiles = f"{iam}:instance-profile{PROFILE_PATH_PREFIX}${{ClusterName}}/*"
    return [
        _allow("ListProfiles", ["iam:ListInstanceProfilesForRole"], {"Fn::Sub": f"{iam}:role/*"}),
        _allow("FindOwnProfiles", ["iam:ListInstanceProfiles"], "*"),
        _allow(
            "ManageOwnProfiles",
            [
                *("iam:AddRoleToInstanceProfile", "iam:CreateInstanceProfile"),
                *("iam:DeleteInstanceProfile", "iam:RemoveRoleFromInstanceProfile"),
            ],
            {"Fn::Sub": own_profiles},
        ),
    ]


def _allow(sid: str, actions: Sequence[str], resource: object, **conditions: object) -> JSON:
    statement = {"Sid": sid, "Effect": "Allow", "Action": list(actions), "Resource": resource}
    return statement | ({"Condition": conditions} if conditions else {})


def _ec2_arns(*kinds: str) -> list[JSON]:
    return [{"Fn::Sub": _ec2_arn(kind)} for kind in kinds]


def _ec2_arn(kind: str) -> str:
    """Return an ARN that matches any account, since another account owns a shared VPC's subnets."""
    account = "" if kind in _WITHOUT_ACCOUNT else "*"
    return f"arn:${{AWS::Partition}}:ec2:${{AWS::Region}}:{account}:{kind}/*"
