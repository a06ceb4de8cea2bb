"""Finds terminations that the cloud has accepted, but that do not finish.

Such a node counts as gone and holds nothing up, so without a report it would go unnoticed.
"""

from collections.abc import Iterator
from datetime import datetime
from typing import NamedTuple

import msgspec

from unmoor.model import names
from unmoor.model.core.meta import Ref
from unmoor.model.karpenter.node_claim import CLAIM_INSTANCE_TERMINATING, NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.moment import MINUTE, Moment, rfc3339, to_utc
from unmoor.model.state.modes import STANDALONE, get_mode
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import Method, Reason, Verdict

STUCK_AFTER_S = 20 * MINUTE
"""Most instances terminate within two minutes, but some with GPUs need five."""


class StuckTermination(NamedTuple):
    """Why a termination has not finished, and what a user can do about it."""

    cause: str
    remedy: str

    def to_verdict(self, subject: Ref) -> Verdict:
        return Verdict(
            subject=subject,
            method=Method.TERMINATION,
            reason=Reason.INSTANCE_STUCK_TERMINATING,
            message=f"{self.cause}; {self.remedy}",
            event="InstanceStuckTerminating",
            is_warning=True,
        )


def find_stuck(view: View, moment: Moment) -> Iterator[tuple[NodeClaim, StuckTermination]]:
    for claim in view.gone_node_claims():
        if stuck := check_claim(view, claim, moment):
            yield claim, stuck


def read_record(pool: NodePool) -> dict[str, datetime]:
    """Return the stuck instances without a NodeClaim, as standalone mode has recorded them."""
    try:
        text = pool.metadata.annotations.get(names.STUCK_INSTANCES, "{}")
        record = msgspec.json.decode(text, type=dict[str, datetime])
        return {provider_id: to_utc(since) for provider_id, since in record.items()}
    except msgspec.MsgspecError, UnicodeError, OverflowError:
        return {}


def find_recorded(view: View) -> Iterator[tuple[NodePool, StuckTermination]]:
    for pool in view.sorted(NODE_POOLS):
        for provider_id, since in read_record(pool).items():
            yield pool, describe_instance(provider_id, since)


def check_claim(view: View, claim: NodeClaim, moment: Moment) -> StuckTermination | None:
    since = claim.since(CLAIM_INSTANCE_TERMINATING) or claim.metadata.deletion_timestamp
    if not claim.is_gone or since is None or moment.since_s(since) < STUCK_AFTER_S:
        return None
    # The claim is removed after its Node, so only the first of them that exists can be the cause.
    node = next(iter(view.nodes_by_provider_id(claim.provider_id)), None)
    finalizers = (node or claim).metadata.finalizers
    if finalizers and names.TERMINATION_FINALIZER not in finalizers:
        kept = f"node {node.name}" if node else claim.display_name
        return StuckTermination(
            f"instance {claim.provider_id} was terminated at {rfc3339(since)}, but {kept} is kept "
            f"by the finalizer {finalizers[0]}",
            "check the controller that owns that finalizer",
        )
    cause, remedy = describe_instance(claim.provider_id, since)
    controller = "unmoor" if get_mode(view.identity).name == STANDALONE.name else "Karpenter"
    return StuckTermination(cause, f"{remedy}; if it has terminated, read the log of {controller}")


def describe_instance(provider_id: str, since: datetime) -> StuckTermination:
    return StuckTermination(
        f"instance {provider_id} has been shutting down since {rfc3339(since)}",
        "check its state in the cloud, and contact the cloud's support if that does not change",
    )
