"""The annotation ``unmoor.dev/shutdown-config``, in which a node's agent publishes its settings.

The value is JSON: the shutdown fields of a KubeletConfiguration plus the agent's own. It is
untrusted, since anyone who can patch the Node can write it.
"""

from typing import Annotated

import msgspec

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.duration import format_go
from unmoor.policy.shutdown import config as shutdown_config
from unmoor.policy.shutdown.config import Config


class AgentAnnotation(msgspec.Struct, frozen=True):
    """The effective settings of one agent.

    ``limit_s`` is logind's ``InhibitDelayMaxSec``, or None if unknown. ``error`` is why the agent
    has no inhibitor lock. ``own_pod`` is ``namespace/name`` of the agent's pod, if any.
    """

    config: Config
    limit_s: float | None = None
    error: str = ""
    own_pod: str = ""


class _AgentFields(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    inhibit_delay_max_seconds: Annotated[float, msgspec.Meta(ge=0, le=2.0**64 / 1e6)] | None = None
    error: str = ""
    own_pod: str = ""


def is_terminated_by_agent(pod: Pod, own_pod: str) -> bool:
    """Return whether the agent stops this pod during a shutdown.

    It skips finished pods, its own pod, and static pods, which cannot be stopped through the API.
    """
    return not (pod.is_terminal or pod.is_static or "/".join(pod.key) == own_pod)


def encode(agent: AgentAnnotation) -> str:
    """Return the annotation's value; equal settings give equal text."""
    config = agent.config
    periods_by_priority = [
        {"priority": b.priority, shutdown_config.SECONDS: b.period_s} for b in config.by_priority
    ]
    document = {
        shutdown_config.PERIOD: format_go(config.period_s),
        shutdown_config.CRITICAL_PERIOD: format_go(config.critical_period_s),
        shutdown_config.BY_PRIORITY: periods_by_priority,
        "featureGates": {
            shutdown_config.GATE: config.gate,
            shutdown_config.PRIORITY_GATE: config.priority_gate,
        },
        **msgspec.to_builtins(_AgentFields(agent.limit_s, agent.error, agent.own_pod)),
    }
    return msgspec.json.encode(document).decode()


def read_agent_annotation(node: Node) -> AgentAnnotation | None:
    """Read the annotation, or return None if the node has none.

    An invalid annotation gives a configuration with graceful shutdown disabled, and an ``error``.
    """
    text = node.metadata.annotations.get(names.SHUTDOWN_CONFIG)
    if text is None:
        return None
    try:
        document = msgspec.json.decode(text)
        agent = msgspec.convert(document, _AgentFields)
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        return _invalid_annotation(node, str(error))
    parsed = shutdown_config.parse(document)
    if parsed.errors:
        return _invalid_annotation(node, parsed.errors[0])
    return AgentAnnotation(
        parsed.config, agent.inhibit_delay_max_seconds, agent.error, agent.own_pod
    )


def _invalid_annotation(node: Node, problem: str) -> AgentAnnotation:
    subject = f"node/{node.name}: annotation {names.SHUTDOWN_CONFIG}"
    return AgentAnnotation(
        Config(), error=f"{subject}: {problem}; start its agent, or remove the annotation"
    )
