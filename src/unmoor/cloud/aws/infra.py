"""The CloudFormation template of what ``unmoor run --cloud aws`` needs in an account.

CloudFormation names the resources, so they cannot collide with those of a Karpenter installation,
and a long cluster name cannot exceed a limit. The outputs give the names.
"""

from unmoor.cloud.aws import infra_policy, tags
from unmoor.cloud.aws.infra_policy import make_document, make_text_document
from unmoor.model.core.meta import JSON

CLUSTER_NAME_PATTERN = "[0-9A-Za-z][0-9A-Za-z_-]{0,99}"
"""The names that EKS accepts."""
MESSAGE_RETENTION_S = 300

_ROLE_ARN = "arn:aws[a-z-]*:iam::[0-9]{12}:role/[A-Za-z0-9_+=.@/-]+"
_PARAMETER_ARN = "arn:aws[a-z-]*:ssm:[a-z0-9-]+:[0-9]*:parameter/[A-Za-z0-9_.*/-]+"
_KUBERNETES_NAME = "[a-z0-9]([a-z0-9.-]*[a-z0-9])?"
_RULES = {
    "SpotInterruptionRule": ("aws.ec2", "EC2 Spot Instance Interruption Warning"),
    "RebalanceRule": ("aws.ec2", "EC2 Instance Rebalance Recommendation"),
    "StateChangeRule": ("aws.ec2", "EC2 Instance State-change Notification"),
    "ReservationRule": ("aws.ec2", "EC2 Capacity Reservation Instance Interruption Warning"),
    "ScheduledChangeRule": ("aws.health", "AWS Health Event"),
}
_NODE_POLICIES = (
    "AmazonEKSWorkerNodePolicy",
    "AmazonEKS_CNI_Policy",
    "AmazonEC2ContainerRegistryPullOnly",
)
_CLUSTER = {"Ref": "ClusterName"}
_QUEUE_ARN = {"Fn::GetAtt": ["InterruptionQueue", "Arn"]}
_CONTROLLER_POLICIES = [{"Ref": "ControllerPolicy"}, {"Ref": "AdoptionPolicy"}]
_TAGS = [
    {
        "Key": {"Fn::Sub": key} if "${" in key else key,
        "Value": {"Fn::Sub": value} if "${" in value else value,
    }
    for key, value in tags.ownership("${ClusterName}").items()
]


def build_template(cluster_name: str = "") -> JSON:
    """Return the template. ``cluster_name`` becomes the default of the parameter ClusterName."""
    windows = _node_identity("WindowsNode", "EC2_WINDOWS")
    return {
        "AWSTemplateFormatVersion": "2010-09-09",
        "Description": "Interruption queue, node role and controller role for unmoor",
        "Parameters": _parameters(cluster_name),
        "Conditions": {
            "UsesPodIdentity": {"Fn::Equals": [{"Ref": "OidcProvider"}, ""]},
            "HasWindowsNodes": {"Fn::Equals": [{"Ref": "WindowsNodes"}, "true"]},
            "HasExtraNodeRoles": {"Fn::Not": [{"Fn::Equals": [{"Ref": "ExtraNodeRoleArns"}, ""]}]},
            "HasImageParameters": {
                "Fn::Not": [{"Fn::Equals": [{"Ref": "ImageParameterArns"}, ""]}]
            },
            "AssumesRole": {"Fn::Not": [{"Fn::Equals": [{"Ref": "AssumeRoleArn"}, ""]}]},
        },
        "Resources": {
            **_interruption_queue(),
            **_node_identity("Node", "EC2_LINUX"),
            **{name: {"Condition": "HasWindowsNodes", **body} for name, body in windows.items()},
            **_controller_identity(),
        },
        "Outputs": _outputs(),
    }


def _parameters(cluster_name: str) -> JSON:
    return {
        "ClusterName": _parameter("The EKS cluster.", CLUSTER_NAME_PATTERN, cluster_name or None),
        "Namespace": _parameter("The controller's namespace.", _KUBERNETES_NAME, "karpenter"),
        "ServiceAccount": _parameter(
            "The controller's ServiceAccount.", _KUBERNETES_NAME, "unmoor"
        ),
        "OidcProvider": _parameter(
            "For IRSA, the cluster's OIDC issuer without https://. Empty uses EKS Pod Identity.",
            "([A-Za-z0-9.-]+(/[A-Za-z0-9._-]+)*)?",
        ),
        "WindowsNodes": {
            "Type": "String",
            "Description": "Also create a role and an instance profile for Windows nodes.",
            "AllowedValues": ["true", "false"],
            "Default": "false",
        },
        "ExtraNodeRoleArns": _parameter(
            "The roles of other instance profiles that nodes use, separated by commas.",
            f"({_ROLE_ARN}(,{_ROLE_ARN})*)?",
        ),
        "ImageParameterArns": _parameter(
            "The SSM parameters that amiSelectorTerms name, separated by commas.",
            f"({_PARAMETER_ARN}(,{_PARAMETER_ARN})*)?",
        ),
        "AssumeRoleArn": _parameter(
            "The role of the setting aws.assumeRoleARN. Attach ControllerPolicyArns to it.",
            f"({_ROLE_ARN})?",
        ),
    }


def _parameter(description: str, pattern: str, default: str | None = "") -> JSON:
    parameter = {"Type": "String", "Description": description, "AllowedPattern": f"^{pattern}$"}
    return parameter if default is None else parameter | {"Default": default}


def _resource(kind: str, **properties: object) -> JSON:
    return {"Type": f"AWS::{kind}", "Properties": properties}


def _interruption_queue() -> JSON:
    rules = {
        name: _resource(
            "Events::Rule",
            EventPattern={"source": [source], "detail-type": [detail_type]},
            Targets=[{"Id": "InterruptionQueue", "Arn": _QUEUE_ARN}],
            Tags=_TAGS,
        )
        for name, (source, detail_type) in _RULES.items()
    }
    # A message can terminate a node, so only these rules may send to the queue.
    from_rules = {
        "Sid": "SendFromRules",
        "Effect": "Allow",
        "Principal": {"Service": "events.amazonaws.com"},
        "Action": ["sqs:SendMessage"],
        "Resource": _QUEUE_ARN,
        "Condition": {
            "ArnEquals": {"aws:SourceArn": [{"Fn::GetAtt": [name, "Arn"]} for name in rules]}
        },
    }
    require_tls = {
        "Sid": "RequireTLS",
        "Effect": "Deny",
        "Principal": "*",
        "Action": ["sqs:*"],
        "Resource": _QUEUE_ARN,
        "Condition": {"Bool": {"aws:SecureTransport": "false"}},
    }
    return {
        "InterruptionQueue": _resource(
            "SQS::Queue",
            MessageRetentionPeriod=MESSAGE_RETENTION_S,
            SqsManagedSseEnabled=True,
            Tags=_TAGS,
        ),
        "InterruptionQueuePolicy": _resource(
            "SQS::QueuePolicy",
            Queues=[{"Ref": "InterruptionQueue"}],
            PolicyDocument=make_document(from_rules, require_tls),
        ),
        **rules,
    }


def _node_identity(prefix: str, access_type: str) -> JSON:
    """A role has one access entry per cluster, so Linux and Windows nodes cannot share a role."""
    role = f"{prefix}Role"
    trust = {
        "Effect": "Allow",
        "Principal": {"Service": {"Fn::Sub": "ec2.${AWS::URLSuffix}"}},
        "Action": ["sts:AssumeRole"],
    }
    return {
        role: _resource(
            "IAM::Role",
            AssumeRolePolicyDocument=make_document(trust),
            ManagedPolicyArns=[
                {"Fn::Sub": f"arn:${{AWS::Partition}}:iam::aws:policy/{name}"}
                for name in _NODE_POLICIES
            ],
            Tags=_TAGS,
        ),
        f"{prefix}InstanceProfile": _resource("IAM::InstanceProfile", Roles=[{"Ref": role}]),
        f"{prefix}AccessEntry": _resource(
            "EKS::AccessEntry",
            ClusterName=_CLUSTER,
            PrincipalArn={"Fn::GetAtt": [role, "Arn"]},
            Type=access_type,
            Tags=_TAGS,
        ),
    }


def _controller_identity() -> JSON:
    association = _resource(
        "EKS::PodIdentityAssociation",
        ClusterName=_CLUSTER,
        Namespace={"Ref": "Namespace"},
        ServiceAccount={"Ref": "ServiceAccount"},
        RoleArn={"Fn::GetAtt": ["ControllerRole", "Arn"]},
        Tags=_TAGS,
    )
    return {
        "ControllerPolicy": _resource(
            "IAM::ManagedPolicy", PolicyDocument=infra_policy.build_controller_policy()
        ),
        "AdoptionPolicy": _resource(
            "IAM::ManagedPolicy", PolicyDocument=infra_policy.build_adoption_policy()
        ),
        "ControllerRole": _resource(
            "IAM::Role",
            AssumeRolePolicyDocument={
                "Fn::If": ["UsesPodIdentity", _trust_pod_identity(), _trust_irsa()]
            },
            ManagedPolicyArns=_CONTROLLER_POLICIES,
            Tags=_TAGS,
        ),
        "PodIdentityAssociation": {"Condition": "UsesPodIdentity", **association},
    }


def _trust_pod_identity() -> JSON:
    session_tags = {
        "aws:RequestTag/eks-cluster-arn": infra_policy.CLUSTER_ARN,
        "aws:RequestTag/kubernetes-namespace": {"Ref": "Namespace"},
        "aws:RequestTag/kubernetes-service-account": {"Ref": "ServiceAccount"},
    }
    return make_document(
        {
            "Effect": "Allow",
            "Principal": {"Service": "pods.eks.amazonaws.com"},
            "Action": ["sts:AssumeRole", "sts:TagSession"],
            "Condition": {"StringEquals": session_tags},
        }
    )


def _trust_irsa() -> JSON:
    provider = "arn:${AWS::Partition}:iam::${AWS::AccountId}:oidc-provider/${OidcProvider}"
    claims = {
        "${OidcProvider}:aud": "sts.amazonaws.com",
        "${OidcProvider}:sub": "system:serviceaccount:${Namespace}:${ServiceAccount}",
    }
    return make_text_document(
        {
            "Effect": "Allow",
            "Principal": {"Federated": provider},
            "Action": ["sts:AssumeRoleWithWebIdentity"],
            "Condition": {"StringEquals": claims},
        }
    )


def _outputs() -> JSON:
    return {
        "ClusterName": {"Description": "The setting aws.clusterName.", "Value": _CLUSTER},
        "DefaultInstanceProfile": {
            "Description": "The setting aws.defaultInstanceProfile.",
            "Value": {"Ref": "NodeInstanceProfile"},
        },
        "NodeRoleName": {
            "Description": "spec.role of an EC2NodeClass.",
            "Value": {"Ref": "NodeRole"},
        },
        "InterruptionQueueName": {
            "Description": "The setting aws.interruptionQueueName.",
            "Value": {"Fn::GetAtt": ["InterruptionQueue", "QueueName"]},
        },
        "AssumeRoleARN": {
            "Condition": "AssumesRole",
            "Description": "The setting aws.assumeRoleARN.",
            "Value": {"Ref": "AssumeRoleArn"},
        },
        "WindowsInstanceProfile": {
            "Condition": "HasWindowsNodes",
            "Description": "spec.instanceProfile of node templates for Windows.",
            "Value": {"Ref": "WindowsNodeInstanceProfile"},
        },
        "WindowsNodeRoleName": {
            "Condition": "HasWindowsNodes",
            "Description": "spec.role of an EC2NodeClass for Windows.",
            "Value": {"Ref": "WindowsNodeRole"},
        },
        "ControllerRoleArn": {
            "Description": "For IRSA, the ServiceAccount's annotation eks.amazonaws.com/role-arn.",
            "Value": {"Fn::GetAtt": ["ControllerRole", "Arn"]},
        },
        "ControllerPolicyArns": {
            "Description": "The controller's permissions, for a role of your own.",
            "Value": {"Fn::Join": [",", _CONTROLLER_POLICIES]},
        },
    }
