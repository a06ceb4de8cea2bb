"""Observe mode: commands are decided and recorded, but nothing is modified.

| configuration | scope |
|---|---|
| ``unmoor run --observe`` | every decision of this process, which skips adopted pools |
| the setting ``unmoor.observe`` | the listed methods |
| the annotation ``unmoor.dev/observe: "true"`` on a NodePool | its nodes |

Any annotation value other than ``false`` counts as ``true``, which is the safe reading; an invalid
value is reported.

Observed nodes get a separate pass after the real one, so neither blocks the other. An observed
command stays active while the same decision would be made. Meanwhile its nodes count as removed
in the observing pass. They consume budgets for as long as a real command would take.
"""

import msgspec

from unmoor.model import names
from unmoor.model.core.meta import Condition
from unmoor.model.disruption import Disruption
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_EMPTY, CLAIM_EXPIRED, NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import DISRUPTIONS, NODE_POOLS
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.pause import has_observe_annotation
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import Method

SETTING = "unmoor.observe"
MAX_ACTIVE_OBSERVED = 200
"""The maximum number of active observed commands. Every disruption pass must simulate all of
them.
"""
ASSUMED_DURATION_S = 5 * MINUTE
"""An observed command counts as finished after this time, which allows for a launch and a drain."""
METHOD_CONDITIONS = frozenset({CLAIM_EXPIRED, CLAIM_DRIFTED, CLAIM_EMPTY})
"""The NodeClaim conditions that trigger disruption methods."""


def get_observe_reason(view: View, method: Method, node_pool: NodePool) -> str:
    """Return why a method only observes a NodePool's nodes, or "" if it acts."""
    if view.identity.is_observing:
        return "unmoor runs with --observe"
    if method in view.settings.observe:
        return f"the setting {SETTING} includes {method}"
    if has_observe_annotation(node_pool):
        return f'{node_pool.display_name} has the annotation "{names.OBSERVE}"'
    return ""


def is_any_observed(view: View) -> bool:
    return (
        view.identity.is_observing
        or bool(view.settings.observe)
        or any(has_observe_annotation(p) for p in view.all(NODE_POOLS).values())
    )


def with_observed_conditions(view: View, node_claim: NodeClaim) -> NodeClaim:
    """Return the NodeClaim with the conditions that would be written outside observe mode."""
    if not view.identity.is_observing:
        return node_claim
    observed: Observation[tuple[Condition, ...]] | None = view.observation(
        QueryKind.ASSUMED_CONDITIONS, node_claim.uid
    )
    if observed is None or observed.result is None:
        return node_claim
    computed = {c.type: c for c in observed.result if c.type in METHOD_CONDITIONS}
    kept = tuple(c for c in node_claim.status.conditions if c.type not in METHOD_CONDITIONS)
    status = msgspec.structs.replace(node_claim.status, conditions=(*kept, *computed.values()))
    return msgspec.structs.replace(node_claim, status=status)


def is_left_to_observer(view: View, command: Disruption) -> bool:
    """Return whether this process acts, and a separate one with ``--observe`` made the command."""
    is_labelled = command.is_observed and names.OBSERVER in command.metadata.labels
    return is_labelled and not view.identity.is_observing


def is_at_observed_limit(view: View) -> bool:
    return len(list_active_observed(view)) >= MAX_ACTIVE_OBSERVED


def list_active_observed(view: View) -> tuple[Disruption, ...]:
    return tuple(command for command in view.sorted(DISRUPTIONS) if command.is_active_observation)


def get_assumed_removed(view: View) -> frozenset[str]:
    """Return the names of the nodes that observed commands would have removed."""
    return frozenset(node.name for command in list_active_observed(view) for node in command.nodes)


def get_assumed_draining(view: View, moment: Moment) -> frozenset[str]:
    """Return the names of the nodes that observed commands would still be removing."""
    active = list_active_observed(view)
    recent = (c for c in active if moment.since_s(c.created_at) < ASSUMED_DURATION_S)
    return frozenset(node.name for command in recent for node in command.nodes)
