"""Anonymised forms of the structured texts that ``explain shutdown`` and ``check`` read.

Must not: pass on free text. Each is parsed and written anew; ``name`` gives the pseudonyms.
"""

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

ANNOTATIONS = (names.SHUTDOWN_CONFIG, names.OUT_OF_SERVICE_RECORD)
_MESSAGES = (status.TERMINATED_MESSAGE, status.REJECTED_MESSAGE, status.NOT_READY_MESSAGE)
_WITHHELD = "the details are withheld"


def message(text: object) -> str:
    """Return the kubelet's fixed shutdown message that ``text`` ends with, else ""."""
    return next((one for one in _MESSAGES if str(text).endswith(one)), "")


def annotation(key: str, value: str, name: Callable[[str], str]) -> str:
    """Return the value of one of ``ANNOTATIONS``."""
    node = Node(metadata=ObjectMeta(name="", annotations={key: value}))
    if agent := published.of_node(node):
        error = agent.error and _WITHHELD
        return published.encode(replace(agent, error=error, own_pod=name(agent.own_pod)))
    if record := taint_record.record_of(node):
        bare = replace(record, proof=_WITHHELD, workloads=(), cluster=name(record.cluster))
        return msgspec.json.encode(bare).decode()
    return ""


def volume_in_use(text: str, name: Callable[[str], str]) -> str:
    """Return an entry of ``status.volumesInUse`` that still matches its PersistentVolume."""
    volume = from_unique_name(text)
    return replace(volume, handle=name(volume.handle)).unique_name if volume else name(text)


def host_path(text: str, name: Callable[[str], str]) -> str:
    """Return a path; of a CSI plugin's directory the driver's name stays."""
    driver = HostPathSource(path=text).csi_driver
    return KUBELET_PLUGINS + driver if driver else name(text)
