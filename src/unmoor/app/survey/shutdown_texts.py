"""Anonymizes the structured shutdown values."""

from __future__ import annotations

from collections.abc import Callable

import msgspec
from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.base import ObjectMeta
from unmoor.model.node import Node
from unmoor.model.scheduling import KUBELET_PLUGINS, HostPathSource
from unmoor.policy.shutdown import published, status, taint_record
from unmoor.policy.shutdown.attach_detach import from_unique_name

SHUTDOWN_ANNOTATIONS = (names.SHUTDOWN_CONFIG, names.OUT_OF_SERVICE_RECORD)
_SHUTDOWN_MESSAGES = (status.TERMINATED_MESSAGE, status.REJECTED_MESSAGE, status.NOT_READY_MESSAGE)
_WITHHELD = "the details are withheld"


def match_shutdown_message(text: object) -> str:
    """Return the kubelet's fixed shutdown message that ``text`` ends with, else ""."""
    return next((fixed for fixed in _SHUTDOWN_MESSAGES if str(text).endswith(fixed)), "")


def anonymize_shutdown_annotation(key: str, value: str, rename: Callable[[str], str]) -> str:
    """Anonymize the value of one of ``SHUTDOWN_ANNOTATIONS``."""
    node = Node(metadata=ObjectMeta(name="", annotations={key: value}))
    if agent := published.read_agent_annotation(node):
        error = agent.error and _WITHHELD
        return published.encode(replace(agent, error=error, own_pod=rename(agent.own_pod)))
    if record := taint_record.read_taint_record(node):
        redacted = replace(record, proof=_WITHHELD, workloads=(), cluster=rename(record.cluster))
        return msgspec.json.encode(redacted).decode()
    return ""


def anonymize_volume_in_use(text: str, rename: Callable[[str], str]) -> str:
    """Return an entry of ``status.volumesInUse`` that still matches its PersistentVolume."""
    volume = from_unique_name(text)
    return replace(volume, handle=rename(volume.handle)).unique_name if volume else rename(text)


def anonymize_host_path(text: str, rename: Callable[[str], str]) -> str:
    """Anonymize a path, keeping the driver name of a CSI plugin directory."""
    driver = HostPathSource(path=text).csi_driver
    return KUBELET_PLUGINS + driver if driver else rename(text)
