"""One-line builders for priced nodes, their pods and disruption contexts."""

from collections.abc import Mapping
from typing import Any

import msgspec

from tests.support import builders
from tests.support.builders import moment, pdb
from tests.support.engine.states import instance_type
from tests.support.lifecycle import pending_pods
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import Object
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.policy.consolidation import method as consolidation_method
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.types import Proposal
from unmoor.steps.verdict import Verdict

SMALL = instance_type("small", cpu=2, memory_gib=8, pods=100, price=0.1)
MEDIUM = instance_type("medium", cpu=4, memory_gib=16, pods=100, price=0.2)
LARGE = instance_type("large", cpu=32, memory_gib=128, pods=100, price=1.6)
TYPES = (SMALL, MEDIUM, LARGE)


def node(name: str, of: InstanceType = LARGE, **overrides: Any) -> tuple[Object, Object]:
    """Return a node and its claim. ``kind`` sets the capacity type."""
    labels = {
        names.INSTANCE_TYPE: of.name,
        names.ZONE: "test-zone-1",
        names.CAPACITY_TYPE: overrides.pop("kind", names.ON_DEMAND),
        names.OS: "linux",
        names.ARCH: "amd64",
        names.NODE_POOL: overrides.pop("node_pool", "default"),
    }
    quantities: dict[str, str | int | float] = {
        "cpu": f"{of.allocatable['cpu']}m",
        "memory": str(of.allocatable["memory"]),
        "pods": str(of.allocatable["pods"]),
    }
    node_claim = builders.node_claim(f"m-{name}", node_name=name, labels=labels)
    overrides["labels"] = labels | overrides.get("labels", {})
    return builders.node(name, allocatable=quantities, capacity=quantities, **overrides), node_claim


def pod(name: str, on: str, cpu: str = "1", **overrides: Any) -> Pod:
    """Return a running pod whose ReplicaSet is named after the part before the first dash."""
    owner = msgspec.to_builtins(builders.owner("ReplicaSet", name.partition("-")[0]))
    return pending_pods.pending_pod(
        name, cpu=cpu, on=on, owners=overrides.pop("owners", [owner]), **overrides
    )


def consolidating_pool(name: str = "default", **overrides: Any) -> NodePool:
    """Return a NodePool that consolidates, allows any Linux node and has no budgets.

    ``overrides`` are spelled as in a Provisioner, whose fields are those that both kinds have.
    """
    return pending_pods.node_pool(name, **{"consolidation": {"enabled": True}} | overrides)


def consolidating_provisioner(name: str = "default", **overrides: Any) -> NodePool:
    """Like ``consolidating_pool``, for a test that needs a Provisioner's fields or annotations."""
    return pending_pods.provisioner(name, **{"consolidation": {"enabled": True}} | overrides)


def make_context(
    *objects: Object | tuple[Object, ...],
    types: tuple[InstanceType, ...] = TYPES,
    settings: Settings = Settings(),
    after_s: float = 0.0,
    observations: Mapping[tuple[QueryKind, str], Observation[Any]] | None = None,
) -> DisruptionContext:
    """Return a context for these objects, adding a consolidating pool if there is none."""
    flat = [obj for group in objects for obj in (group if isinstance(group, tuple) else (group,))]
    if not any(isinstance(obj, NodePool) for obj in flat):
        flat.append(consolidating_pool())
    observation: Observation[Any] = Observation(moment(), types)
    view = builders.make_view(
        *flat,
        settings=settings,
        observations={
            (QueryKind.INSTANCE_TYPES, builders.SCHEME): observation,
            **(observations or {}),
        },
    )
    return DisruptionContext(view, moment(after_s))


EXHAUSTED_PDB = pdb("held", namespace="shop", allowed=0, selector={"app": "web"})


def consolidate(*objects: Any, **overrides: Any) -> Proposal:
    """Return consolidation's proposal for these objects."""
    return consolidation_method.propose(make_context(*objects, **overrides))


def disrupted_nodes(proposal: Proposal) -> list[str]:
    """Return the names of the nodes in the proposed command."""
    return [] if proposal.command is None else [ref.name for ref in proposal.command.nodes]


def replacement_types(proposal: Proposal) -> list[tuple[str, ...]]:
    """Return the instance types of each replacement."""
    assert proposal.command is not None
    return [node_claim.instance_types for node_claim in proposal.command.replacements]


def get_verdict(proposal: Proposal, name: str) -> Verdict:
    """Return the only verdict for a node."""
    [match] = [verdict for verdict in proposal.verdicts if verdict.subject.name == name]
    return match


def consolidate_two_nodes(
    *extra: Any, first: Any = None, second: Any = None, **overrides: Any
) -> Proposal:
    """Consolidate two nodes of the cheapest type, with two pods and one pod."""
    pods = (pod("web-1", "node1", cpu="100m"), pod("web-2", "node1", cpu="100m"))
    last = (pod("api-3", "node2", cpu="100m", **(overrides.pop("of_last", {}))),)
    nodes = (first or node("node1", SMALL), second or node("node2", SMALL))
    return consolidate(*nodes, *pods, *last, *extra, **overrides)
