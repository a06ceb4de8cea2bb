"""Evaluates the IAM policies of `unmoor infra aws`, for single requests and for recorded calls."""

import json
import re
from fnmatch import fnmatchcase
from functools import cache

from unmoor.cloud.aws import tags
from unmoor.cloud.aws.infra import build_template

REGION = "us-east-1"
ACCOUNT = "123456789012"
PSEUDO_PARAMETERS = {
    "AWS::Partition": "aws",
    "AWS::Region": REGION,
    "AWS::AccountId": ACCOUNT,
    "AWS::URLSuffix": "amazonaws.com",
    "AWS::NoValue": None,
}
IMPLIED_ACTIONS = frozenset(
    {"ec2:CreateTags", "ec2:RunInstances", "iam:PassRole", "sts:TagSession"}
)
"""AWS checks these during other calls."""
AUTHORIZED_AS = {"sqs:DeleteMessageBatch": "sqs:DeleteMessage"}
CREATED_BY = {
    "ec2:CreateFleet": ("fleet", "instance", "volume"),
    "ec2:CreateLaunchTemplate": ("launch-template",),
}
OPERATORS = {
    "StringEquals": lambda value, allowed: value in allowed,
    "StringLike": lambda value, allowed: (
        value is not None and any(fnmatchcase(value, pattern) for pattern in allowed)
    ),
}


class Stack:
    """The template with its parameters applied. A reference to a resource is its logical name."""

    def __init__(self, cluster, **parameters):
        template = build_template(cluster)
        defaults = {name: body["Default"] for name, body in template["Parameters"].items()}
        self._values = defaults | parameters | PSEUDO_PARAMETERS
        self._conditions = self._resolve(template["Conditions"])
        self.resources, self.outputs = (
            {
                name: self._resolve(body[key])
                for name, body in template[section].items()
                if "Condition" not in body or self._conditions[body["Condition"]]
            }
            for section, key in (("Resources", "Properties"), ("Outputs", "Value"))
        )
        self.statements = [
            statement
            for name in self.resources["ControllerRole"]["ManagedPolicyArns"]
            for statement in self.resources[name]["PolicyDocument"]["Statement"]
        ]
        self.actions = {action for statement in self.statements for action in statement["Action"]}

    def _resolve(self, node):
        match node:
            case {"Ref": name}:
                return self._values.get(name, name)
            case {"Fn::Sub": text}:
                text = re.sub(r"\$\{(.+?)\}", lambda match: self._values[match[1]], text)
                return json.loads(text) if text.startswith("{") else text
            case {"Fn::If": [condition, if_true, if_false]}:
                return self._resolve(if_true if self._conditions[condition] else if_false)
            case dict():
                return _apply({key: self._resolve(value) for key, value in node.items()})
            case list():
                return [item for item in map(self._resolve, node) if item is not None]
        return node

    def allows(self, action, resource, context=None):
        return any(
            statement["Effect"] == "Allow"
            and action in statement["Action"]
            and any(fnmatchcase(resource, pattern) for pattern in _as_list(statement["Resource"]))
            and all(
                OPERATORS[operator]((context or {}).get(key), _as_list(allowed))
                for operator, tests in statement.get("Condition", {}).items()
                for key, allowed in tests.items()
            )
            for statement in self.statements
        )


def _apply(node):
    match node:
        case {"Fn::GetAtt": path}:
            return ".".join(path)
        case {"Fn::Equals": [left, right]}:
            return left == right
        case {"Fn::Not": [value]}:
            return not value
        case {"Fn::Join": [separator, items]}:
            return separator.join(items)
        case {"Fn::Split": [separator, text]}:
            return text.split(separator)
    return node


def _as_list(value):
    return value if isinstance(value, list) else [value]


def ec2_arn(kind):
    return f"arn:aws:ec2:{REGION}:{ACCOUNT}:{kind}/any"


def tag_context(prefix, values):
    return {f"aws:{prefix}/{key}": value for key, value in values.items()}


def iam_action(action):
    """Return the IAM action that authorizes a recorded call."""
    return AUTHORIZED_AS.get(action, action)


def explicit_actions():
    """Return the actions of the default stack that appear as calls (see ``iam_action``)."""
    return Stack("any").actions - IMPLIED_ACTIONS


def unused_actions(calls):
    """Return the actions of the default stack that none of the recorded calls needs."""
    return explicit_actions() - {iam_action(call.action) for call in calls}


def find_denial(call):
    """Return why the policy would deny a recorded call, or "".

    Tests choose their own names for clusters, queues and roles, so those are not compared, and
    the tags of existing resources are taken to be right.
    """
    if not call.access_key:
        return ""  # The role's trust policy decides about an unsigned call.
    action = iam_action(call.action)
    created = {
        specification["ResourceType"]: tags.from_api(specification["Tags"])
        for specification in call.params.get("TagSpecifications", ())
    }
    cluster = next(iter(created.values()), {}).get(tags.MANAGED_BY, "any")
    stack = _stack_with_role(cluster)
    if action not in stack.actions:
        return f"{action} is not in the policy"
    for needed, resource, context in _requests(action, call.params, created):
        if not stack.allows(needed, resource, context):
            return f"{action}: {needed} is not allowed on {resource} with {context}"
    return ""


@cache
def _stack_with_role(cluster):
    return Stack(
        cluster,
        AssumeRoleArn=f"arn:aws:iam::{ACCOUNT}:role/any",
        ImageParameterArns=f"arn:aws:ssm:{REGION}::parameter/images/*",
    )


def _requests(action, params, created):
    for kind in CREATED_BY.get(action, ()):
        context = tag_context("RequestTag", created.get(kind, {}))
        yield action, ec2_arn(kind), context
        if action == "ec2:CreateFleet":
            yield "ec2:RunInstances", ec2_arn(kind), context
    for kind in created:
        yield "ec2:CreateTags", ec2_arn(kind), {"ec2:CreateAction": action.removeprefix("ec2:")}
    if action == "ec2:CreateTags":
        yield action, ec2_arn("instance"), {}
    if action == "iam:CreateInstanceProfile":
        path = re.sub(r"^/unmoor/[^/]+/", "/unmoor/any/", params["Path"])
        name = params["InstanceProfileName"]
        yield action, f"arn:aws:iam::{ACCOUNT}:instance-profile{path}{name}", {}
    if action in {"iam:DeleteInstanceProfile", "iam:RemoveRoleFromInstanceProfile"}:
        name = params["InstanceProfileName"]
        path = "/unmoor/any/" if name.startswith("unmoor_") else "/"
        yield action, f"arn:aws:iam::{ACCOUNT}:instance-profile{path}{name}", {}
    if action == "ssm:GetParameter":
        yield action, f"arn:aws:ssm:{REGION}::parameter{params['Name']}", {}
