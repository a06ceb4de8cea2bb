"""What does an agent tell the cluster about itself? The annotation ``unmoor.dev/shutdown-config``.

Its value is JSON: the shutdown fields of a KubeletConfiguration, and the agent's own beside them.

Must not: trust it. Whoever may patch a Node can write anything there.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from unmoor.model import names
from unmoor.model.duration import format_go
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.policy.shutdown import config as fields
from unmoor.policy.shutdown.config import Config


class Published(msgspec.Struct, frozen=True):
    """The effective settings of one agent.

    ``limit_s``: logind's ``InhibitDelayMaxSec``, None when unknown. ``error``: why it has no lock.
    ``own_pod``: ``namespace/name`` of the pod that it runs in, if any.
    """

    config: Config
    limit_s: float | None = None
    error: str = ""
    own_pod: str = ""


class _Agent(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    inhibit_delay_max_seconds: Annotated[float, msgspec.Meta(ge=0, le=2.0**64 / 1e6)] | None = None
    error: str = ""
    own_pod: str = ""


def is_terminated_by_agent(pod: Pod, own_pod: str) -> bool:
    """False for finished pods, the agent's own, and static pods, which the API cannot stop."""
    return not (pod.is_terminal or pod.is_static or "/".join(pod.key) == own_pod)


def encode(published: Published) -> str:
    """Return the annotation's value; equal settings give equal text."""
    config = published.config
    table = [{"priority": one.priority, fields.SECONDS: one.period_s} for one in config.by_priority]
    document = {
        fields.PERIOD: format_go(config.period_s),
        fields.CRITICAL_PERIOD: format_go(config.critical_period_s),
        fields.BY_PRIORITY: table,
        "featureGates": {fields.GATE: config.gate, fields.PRIORITY_GATE: config.priority_gate},
        **msgspec.to_builtins(_Agent(published.limit_s, published.error, published.own_pod)),
    }
    return msgspec.json.encode(document).decode()


def of_node(node: Node) -> Published | None:
    """Read the annotation; None without one. An invalid one is inactive, with an ``error``."""
    text = node.metadata.annotations.get(names.SHUTDOWN_CONFIG)
    if text is None:
        return None
    try:
        document = msgspec.json.decode(text)
        agent = msgspec.convert(document, _Agent)
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        return _invalid(node, str(error))
    parsed = fields.parse(document)
    if parsed.errors:
        return _invalid(node, parsed.errors[0])
    return Published(parsed.config, agent.inhibit_delay_max_seconds, agent.error, agent.own_pod)


def _invalid(node: Node, why: str) -> Published:
    where = f"node/{node.name}: annotation {names.SHUTDOWN_CONFIG}"
    return Published(Config(), error=f"{where}: {why}; start its agent, or remove the annotation")
