"""Handles a spot warning as Karpenter does on AWS, and other notices as standalone mode does.

Karpenter publishes an event, avoids the offering and deletes the NodeClaim. No field records when
the instance ends, so the drain evicts at once and does not wait for a replacement.
"""

from collections.abc import Iterator

from unmoor.lifecycle.interruption import controller
from unmoor.lifecycle.interruption.controller import Memory
from unmoor.model import kinds, names
from unmoor.model.cloudprovider.interruption import InterruptionKind
from unmoor.model.cloudprovider.types import OfferingName
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.moment import Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import offerings
from unmoor.steps.effects import Acknowledge, AnyEffect, Delete, MarkUnavailable, Publish
from unmoor.steps.step import Step

QUEUE = "interruptions"
"""The model reads this queue if the settings name none."""
EVENT = "SpotInterrupted"


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    delivery = view.observation(QueryKind.INTERRUPTION, key)
    notice = delivery.result if delivery else None
    if notice is None or notice.kind is not InterruptionKind.SPOT_WARNING:
        return controller.reconcile(view, key, memory, moment)
    claims = [c for id_ in notice.instance_ids for c in view.node_claims_with_instance_id(id_)]
    effects = [] if memory else [e for claim in claims for e in _announce(view, claim, moment)]
    if running := [claim for claim in claims if not claim.is_deleting]:
        cause = "its instance received a spot interruption warning"
        effects += (Delete(ref=kinds.object_ref(claim), cause=cause) for claim in running)
        return Step(tuple(effects), Memory(moment.mono), wake_at=moment.mono)
    return Step((*effects, Acknowledge(notice=notice)))


def _announce(view: View, claim: NodeClaim, moment: Moment) -> Iterator[AnyEffect]:
    offering = str(OfferingName(claim.instance_type, claim.zone, names.SPOT))
    yield MarkUnavailable(
        kind=QueryKind.UNAVAILABLE_OFFERING,
        subject=offering,
        count=offerings.count_capacity_errors(view, offering, moment),
        cause="spot interruption warning",
    )
    for obj in (claim, *view.nodes_by_provider_id(claim.provider_id)):
        message = "Spot interruption warning was triggered"
        yield Publish(
            regarding=kinds.object_ref(obj), reason=EVENT, message=message, is_warning=True
        )
