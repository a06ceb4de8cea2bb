"""The CloudFormation template of `unmoor infra aws`, and what its policies allow."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from click.testing import CliRunner

from tests.support.aws import events, policy
from tests.support.aws.fake import Call
from tests.support.aws.policy import Stack, ec2_arn, tag_context
from unmoor.app.cli import main
from unmoor.cloud.aws import tags
from unmoor.cloud.aws.infra import build_template
from unmoor.model.config.settings import SETTINGS

DEPLOY = Path(__file__).parents[3] / "deploy"
ROLE = "arn:aws:iam::123456789012:role/other"
OIDC = "oidc.eks.us-east-1.amazonaws.com/id/ABC123"
ALL_OPTIONS = {
    "OidcProvider": OIDC,
    "WindowsNodes": "true",
    "ExtraNodeRoleArns": f"{ROLE},{ROLE}-2",
    "AssumeRoleArn": ROLE,
}
OWNERSHIP_TAGS = tags.ownership("shop")
CLUSTER_TAG = {"kubernetes.io/cluster/shop": "owned"}
NODE_POOL_TAG = {"karpenter.sh/provisioner-name": "default"}
MAX_POLICY_CHARACTERS = 6144


def invoke(*args):
    return CliRunner().invoke(main, ["infra", "aws", *args])


def test_yaml_and_json_are_the_same_template():
    template = yaml.safe_load(invoke().stdout)
    assert template == json.loads(invoke("-o", "json").stdout) == build_template()
    assert "Default" not in template["Parameters"]["ClusterName"]


@pytest.mark.parametrize("name", ["shop", "Prod_1-a", "007", "a" * 100])
def test_the_cluster_name_becomes_the_default(name):
    template = yaml.safe_load(invoke("--cluster-name", name).stdout)
    assert template["Parameters"]["ClusterName"]["Default"] == name


@pytest.mark.parametrize("name", ["", "-a", "a b", "a*", "${X}", "shop\n", "é", "a" * 101])
def test_an_invalid_cluster_name_is_a_usage_error(name):
    result = invoke(f"--cluster-name={name}")
    assert (result.exit_code, result.stdout) == (2, "")
    assert "is not an EKS cluster name" in result.stderr


def test_the_command_does_not_import_the_sdk():
    program = (
        "import sys; from unmoor.app.cli import main; "
        "main(['infra', 'aws'], standalone_mode=False); sys.exit('botocore' in sys.modules)"
    )
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True)
    assert b"AWS::SQS::Queue" in result.stdout


@pytest.mark.slow
def test_cfn_lint_passes(aws, tmp_path):
    (tmp_path / "named.yaml").write_text(invoke("--cluster-name", "shop").stdout)
    (tmp_path / "plain.json").write_text(invoke("-o", "json").stdout)
    result = subprocess.run(
        [Path(sys.executable).with_name("cfn-lint"), "-t", "named.yaml", "plain.json"],
        cwd=tmp_path,
        env=os.environ | aws.env,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (result.returncode, result.stdout) == (0, ""), result.stderr


@pytest.mark.parametrize("name", ["OidcProvider", "ExtraNodeRoleArns", "AssumeRoleArn"])
def test_optional_parameters_accept_only_their_form(name):
    pattern = build_template()["Parameters"][name]["AllowedPattern"]
    assert re.fullmatch(pattern, "")
    assert re.fullmatch(pattern, ALL_OPTIONS[name])
    for wrong in ("*", f"https://{OIDC}", f'{ALL_OPTIONS[name]}"'):
        assert not re.fullmatch(pattern, wrong)


def test_the_policy_fits_the_iam_limit_with_the_longest_cluster_name():
    document = Stack("a" * 100, **ALL_OPTIONS).resources["ControllerPolicy"]["PolicyDocument"]
    room_for_generated_arns = 3 * 120
    size = len(json.dumps(document, separators=(",", ":")))
    assert size + room_for_generated_arns <= MAX_POLICY_CHARACTERS


def test_outputs_are_named_after_settings():
    keys = {setting.key for setting in SETTINGS}
    for name in ("ClusterName", "DefaultInstanceProfile", "InterruptionQueueName", "AssumeRoleARN"):
        key = f"aws.{name[0].lower()}{name[1:]}"
        assert key in keys
        assert key in build_template()["Outputs"][name]["Description"]


def test_outputs_name_the_roles_that_a_node_class_needs():
    assert Stack("shop").outputs["NodeRoleName"] == "NodeRole"
    assert Stack("shop", WindowsNodes="true").outputs["WindowsNodeRoleName"] == "WindowsNodeRole"


def test_every_resource_that_takes_tags_has_the_ownership_tags():
    untagged = {
        name
        for name, properties in Stack("shop", WindowsNodes="true").resources.items()
        if tags.from_api(properties.get("Tags", ())) != OWNERSHIP_TAGS
    }
    assert {build_template()["Resources"][name]["Type"] for name in untagged} == {
        "AWS::IAM::InstanceProfile",
        "AWS::IAM::ManagedPolicy",
        "AWS::SQS::QueuePolicy",
    }


def test_only_the_rules_of_the_stack_may_send_to_the_queue():
    resources = Stack("shop").resources
    rules = {name: body for name, body in resources.items() if "EventPattern" in body}
    allow, deny = resources["InterruptionQueuePolicy"]["PolicyDocument"]["Statement"]
    assert allow["Condition"]["ArnEquals"]["aws:SourceArn"] == [f"{name}.Arn" for name in rules]
    assert {rule["Targets"][0]["Arn"] for rule in rules.values()} == {allow["Resource"]}
    assert deny["Effect"] == "Deny"


@pytest.mark.parametrize(
    "body",
    [
        events.spot_warning("i-1"),
        events.rebalance("i-1"),
        events.state_change("i-1", "stopping"),
        events.health_event("i-1"),
    ],
    ids=["spot", "rebalance", "state", "health"],
)
def test_each_kind_of_interruption_has_a_rule(body):
    event = json.loads(body)
    pattern = {key: [event[key]] for key in ("source", "detail-type")}
    assert pattern in [rule.get("EventPattern") for rule in Stack("shop").resources.values()]


def test_pod_identity_is_for_the_service_account_of_the_manifests():
    documents = yaml.safe_load_all((DEPLOY / "rbac.yaml").read_text())
    (account,) = (item["metadata"] for item in documents if item["kind"] == "ServiceAccount")
    association = Stack("shop").resources["PodIdentityAssociation"]
    assert association["Namespace"] == account["namespace"]
    assert association["ServiceAccount"] == account["name"]


def test_irsa_replaces_pod_identity():
    resources = Stack("shop", OidcProvider=OIDC).resources
    (trust,) = resources["ControllerRole"]["AssumeRolePolicyDocument"]["Statement"]
    assert "PodIdentityAssociation" not in resources
    assert trust["Principal"] == {"Federated": f"arn:aws:iam::123456789012:oidc-provider/{OIDC}"}
    assert trust["Condition"]["StringEquals"] == {
        f"{OIDC}:aud": "sts.amazonaws.com",
        f"{OIDC}:sub": "system:serviceaccount:karpenter:unmoor",
    }


def test_windows_nodes_get_a_role_and_an_access_entry_of_their_own():
    def entries(stack):
        bodies = stack.resources.values()
        return {body["PrincipalArn"]: body["Type"] for body in bodies if "PrincipalArn" in body}

    linux = {"NodeRole.Arn": "EC2_LINUX"}
    assert entries(Stack("shop")) == linux
    assert entries(Stack("shop", **ALL_OPTIONS)) == linux | {"WindowsNodeRole.Arn": "EC2_WINDOWS"}


@pytest.mark.parametrize(
    ("instance_tags", "is_allowed"),
    [
        (OWNERSHIP_TAGS, True),
        (CLUSTER_TAG | NODE_POOL_TAG, True),
        (CLUSTER_TAG | {"eks:nodegroup-name": "system", "eks:cluster-name": "shop"}, False),
        (tags.ownership("other") | NODE_POOL_TAG, False),
        ({}, False),
    ],
    ids=["ours", "adopted", "managed node group", "other cluster", "untagged"],
)
def test_only_owned_and_adopted_instances_can_be_terminated(instance_tags, is_allowed):
    context = tag_context("ResourceTag", instance_tags)
    assert (
        Stack("shop").allows("ec2:TerminateInstances", ec2_arn("instance"), context) is is_allowed
    )


def test_a_foreign_instance_cannot_be_tagged_as_owned():
    context = tag_context("ResourceTag", CLUSTER_TAG) | tag_context("RequestTag", OWNERSHIP_TAGS)
    assert not Stack("shop").allows("ec2:CreateTags", ec2_arn("instance"), context)


def test_the_users_launch_template_can_be_used_but_not_deleted():
    stack = Stack("shop")
    for kind in ("launch-template", "network-interface", "spot-instances-request", "key-pair"):
        assert stack.allows("ec2:RunInstances", ec2_arn(kind))
    assert not stack.allows("ec2:RunInstances", ec2_arn("instance"))
    assert not stack.allows("ec2:DeleteLaunchTemplate", ec2_arn("launch-template"))
    owned = tag_context("ResourceTag", OWNERSHIP_TAGS)
    assert stack.allows("ec2:DeleteLaunchTemplate", ec2_arn("launch-template"), owned)


def test_other_roles_need_their_parameters():
    plain, full = Stack("shop"), Stack("shop", **ALL_OPTIONS)
    to_ec2 = {"iam:PassedToService": "ec2.amazonaws.com"}
    assert plain.allows("iam:PassRole", "NodeRole.Arn", to_ec2)
    assert not full.allows("iam:PassRole", "ControllerRole.Arn", to_ec2)
    for role in ("WindowsNodeRole.Arn", ROLE, f"{ROLE}-2"):
        assert full.allows("iam:PassRole", role, to_ec2)
        assert not plain.allows("iam:PassRole", role, to_ec2)
    assert "sts:AssumeRole" not in plain.actions
    assert full.allows("sts:AssumeRole", ROLE)
    assert not full.allows("sts:AssumeRole", f"{ROLE}-2")


def tagged(*kinds, values=OWNERSHIP_TAGS):
    return {"TagSpecifications": tags.specifications(kinds, values)}


@pytest.mark.parametrize(
    ("action", "params", "denial"),
    [
        ("ec2:DescribeSubnets", {}, ""),
        ("sqs:DeleteMessageBatch", {}, ""),
        ("ec2:StopInstances", {}, "not in the policy"),
        ("ec2:CreateFleet", tagged("fleet", "instance", "volume"), ""),
        ("ec2:CreateFleet", tagged("fleet", "instance"), ":volume/"),
        ("ec2:CreateLaunchTemplate", tagged("launch-template"), ""),
        ("ec2:CreateLaunchTemplate", tagged("launch-template", values=CLUSTER_TAG), "not allowed"),
        ("ec2:CreateTags", {"Tags": [{"Key": "Name", "Value": "a"}]}, "not allowed"),
        ("ssm:GetParameter", {"Name": "/aws/service/bottlerocket/a"}, ""),
        ("ssm:GetParameter", {"Name": "/database/password"}, "not allowed"),
    ],
)
def test_recorded_calls_are_checked(action, params, denial):
    result = policy.find_denial(Call(action, params, policy.REGION, "testing"))
    assert denial in result if denial else not result


def test_unused_actions_leave_out_those_that_were_called_or_are_implied():
    calls = [Call("sqs:DeleteMessageBatch", {}, policy.REGION, "testing")]
    assert Stack("shop").actions - policy.unused_actions(calls) == {
        "sqs:DeleteMessage",
        "ec2:CreateTags",
        "ec2:RunInstances",
        "iam:PassRole",
    }
