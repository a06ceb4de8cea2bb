"""The server side of the AWS wire protocols, driven by botocore's service models."""

import json
from datetime import datetime
from functools import cache
from urllib.parse import parse_qsl
from xml.sax.saxutils import escape

import botocore.session

QUERY_SERVICES = {"ec2", "iam", "sts"}
SCALARS = {"integer": int, "long": int, "double": float, "boolean": lambda text: text == "true"}


@cache
def operation_model(service, operation):
    return service_model(service).operation_model(operation)


@cache
def service_model(service):
    return botocore.session.get_session().get_service_model(service)


def decode_request(service, path, headers, body):
    """Return the operation's name and its parameters, as a boto3 caller would write them."""
    if service == "eks":
        return "DescribeCluster", {"name": path.rpartition("/")[2]}
    if service not in QUERY_SERVICES:
        return headers["X-Amz-Target"].rpartition(".")[2], json.loads(body or b"{}")
    tree = {}
    for key, value in parse_qsl(body.decode(), keep_blank_values=True):
        *parents, leaf = key.split(".")
        node = tree
        for parent in parents:
            node = node.setdefault(parent, {})
        node[leaf] = value
    return tree["Action"], _decode(operation_model(service, tree["Action"]).input_shape, tree)


def _decode(shape, node):
    if shape.type_name == "list":
        items = node.get("member", node) if node else {}  # IAM has Tags.member.1, and EC2 Tag.1.
        return [_decode(shape.member, items[index]) for index in sorted(items, key=int)]
    if shape.type_name != "structure":
        return SCALARS.get(shape.type_name, str)(node)
    decoded = {}
    for name, member in shape.members.items():
        key = member.serialization.get("queryName") or member.serialization.get("name", name)
        if (key := key[0].upper() + key[1:]) in node:
            decoded[name] = _decode(member, node[key])
    return decoded


def encode_response(service, operation, response):
    if service not in QUERY_SERVICES:
        return json.dumps(response, default=datetime.timestamp).encode()
    shape = operation_model(service, operation).output_shape
    content = _xml(shape, response) if shape else ""
    if service == "sts":
        content = f"<{operation}Result>{content}</{operation}Result>"
    return f"<{operation}Response>{content}</{operation}Response>".encode()


def _xml(shape, value):
    if shape.type_name == "list":
        return "".join(f"<item>{_xml(shape.member, item)}</item>" for item in value)
    if shape.type_name == "structure":
        members = (
            (member.serialization.get("name", name), _xml(member, value[name]))
            for name, member in shape.members.items()
            if value.get(name) is not None
        )
        return "".join(f"<{tag}>{content}</{tag}>" for tag, content in members)
    if isinstance(value, bool):
        return str(value).lower()
    return value.isoformat() if isinstance(value, datetime) else escape(str(value))


def encode_error(service, code, message):
    if service not in QUERY_SERVICES:
        return json.dumps({"__type": code, "message": message}).encode()
    error = f"<Error><Code>{code}</Code><Message>{escape(message)}</Message></Error>"
    if service != "ec2":
        return f"<ErrorResponse>{error}</ErrorResponse>".encode()
    return f"<Response><Errors>{error}</Errors></Response>".encode()


class ServiceError(Exception):
    """Raised by a handler to respond with an AWS error."""

    def __init__(self, code, message="", status=400):
        super().__init__(code)
        self.code, self.message, self.status = code, message or code, status
