"""Splits the user's user data into MIME parts, and joins parts into one document."""

import base64
import email
import itertools
import re
from collections.abc import Sequence
from email.message import Message

import yaml

from unmoor.cloud.aws.user_data.config import UserDataError

SHELL_SCRIPT = "text/x-shellscript"
NODE_CONFIG = "application/node.eks.aws"

_TYPE_BY_PREFIX = {
    "#!": SHELL_SCRIPT,
    "#cloud-config-archive": "text/cloud-config-archive",
    "#cloud-config": "text/cloud-config",
    "#cloud-boothook": "text/cloud-boothook",
    "#include-once": "text/x-include-once-url",
    "#include": "text/x-include-url",
}
_MIME_START = re.compile(r"(MIME-Version|Content-Type):", re.IGNORECASE)
_NODE_CONFIG_VERSION = re.compile(r"""apiVersion["']?\s*:\s*["']?node\.eks\.aws/""")


def split(user_data: str, *, allow_node_config: bool) -> list[str]:
    """Return the parts, each with its headers. Text that is not MIME becomes one part."""
    text = user_data.replace("\r\n", "\n").lstrip("\ufeff \t\n")
    if not text:
        return []
    if _MIME_START.match(text):
        return _split_document(text)
    for prefix, content_type in _TYPE_BY_PREFIX.items():
        if text.startswith(prefix):
            return [make_part(content_type, text)]
    if not _NODE_CONFIG_VERSION.search(text):
        return [make_part(SHELL_SCRIPT, f"#!/bin/bash\n{text}")]
    if not allow_node_config:
        raise UserDataError("spec.userData is a NodeConfig; set spec.amiFamily to AL2023")
    text = user_data.replace("\r\n", "\n").lstrip("\ufeff")  # Indentation matters in YAML.
    _check_yaml(text)
    return [make_part(NODE_CONFIG, text)]


def make_part(content_type: str, body: str) -> str:
    if body.isascii() or content_type == NODE_CONFIG:
        return f"Content-Type: {content_type}\n\n{body}"
    # cloud-init corrupts non-ASCII characters unless the part is base64-encoded.
    return (
        f'Content-Type: {content_type}; charset="utf-8"\nContent-Transfer-Encoding: base64\n\n'
        + base64.encodebytes(body.encode()).decode()
    )


def join(parts: Sequence[str]) -> str:
    """Keep every byte of the parts. ``email.generator`` would turn a CR in a script into LF."""
    candidates = (f"unmoor-boundary-{number}" for number in itertools.count())
    boundary = next(name for name in candidates if not any(name in part for part in parts))
    header = f'MIME-Version: 1.0\nContent-Type: multipart/mixed; boundary="{boundary}"\n\n'
    return header + "".join(f"--{boundary}\n{part}\n" for part in parts) + f"--{boundary}--\n"


def _split_document(text: str) -> list[str]:
    """Flatten nested documents: nodeadm reads the top level only."""
    try:
        parts = list(email.message_from_string(text).walk())
    except RecursionError:
        raise _broken_mime("nested too deeply") from None
    for part in parts:
        if part.defects:
            raise _broken_mime(type(part.defects[0]).__name__.removesuffix("Defect"))
    if "Content-Type" not in parts[0]:
        raise _broken_mime("no Content-Type header")
    return [_copy_part(part) for part in parts if not part.is_multipart()]


def _copy_part(part: Message) -> str:
    headers = "".join(f"{name}: {value}\n" for name, value in part.items())
    return f"{headers}\n{part.get_payload()}"


def _broken_mime(problem: str) -> UserDataError:
    return UserDataError(
        f"spec.userData is not valid MIME ({problem}); put a blank line after each block of "
        "headers, start each part with --BOUNDARY and end the last with --BOUNDARY--"
    )


def _check_yaml(text: str) -> None:
    try:
        list(yaml.compose_all(text, yaml.SafeLoader))
    except (yaml.YAMLError, RecursionError) as error:
        mark = getattr(error, "problem_mark", None)
        position = f" (at line {mark.line + 1})" if mark else ""
        raise UserDataError(
            f"spec.userData is a NodeConfig but not valid YAML{position}; correct it, "
            "or start it with #! if it is a script"
        ) from None
