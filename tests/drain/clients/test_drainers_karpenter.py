"""The drainer, the patience and the hard end of Karpenter's reboots and ending reservations."""

import msgspec

from tests.support.builders import at, condition, node_claim
from tests.support.policy.tables import ago, build_view, edit, host, row, table
from unmoor.drain.clients import drainers
from unmoor.drain.clients.drainers import Drainer, Limits, Patience
from unmoor.model import names
from unmoor.model.cluster import Event, ObjectReference
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.karpenter.node_class import NodeClass
from unmoor.model.moment import HOUR, MINUTE, rfc3339

DISRUPTED, REBOOTING = "karpenter.sh/disrupted", "karpenter.sh/rebooting"
INTERRUPTED = "CapacityReservationInstanceInterrupted"
SPOT = {names.CAPACITY_TYPE: names.SPOT}
IN_BLOCK = {
    names.CAPACITY_TYPE: names.RESERVED,
    names.RESERVATION_ID: "cr-block",
    names.RESERVATION_TYPE: "capacity-block",
}


def tainted(*taints, **fields):
    return host("a", "True", HOUR, *taints, **fields)


def rebooting(period=None, status="True", **fields):
    """Return a NodeClaim whose reboot was requested a minute ago."""
    annotations = {"karpenter.sh/reboot-termination-grace-period": period} if period else {}
    requested = condition("Rebooting", status, since=ago(60), reason="RebootRequested")
    return node_claim(conditions=(requested,), annotations=annotations, **fields)


def event(reason, age_s):
    return Event(
        metadata=ObjectMeta(name="warning", namespace="default"),
        involved_object=ObjectReference(kind="Node", name="a", uid=tainted().uid),
        reason=reason,
        first_timestamp=ago(age_s),
    )


def deleted_in_block(*conditions):
    """Return a node of a capacity block whose NodeClaim was deleted a minute ago."""
    claim = node_claim(deleted_at=ago(60), conditions=tuple(map(condition, conditions)))
    return [tainted(DISRUPTED, labels=IN_BLOCK), edit(claim, metadata={"labels": IN_BLOCK})]


def block(ends_in_s):
    reservation = {
        "id": "cr-block",
        "instanceType": "p5.48xlarge",
        "reservationType": "capacity-block",
        "endTime": rfc3339(at(ends_in_s)),
    }
    fields = {"metadata": {"name": "class"}, "status": {"capacityReservations": [reservation]}}
    return msgspec.convert(fields, NodeClass)


def karpenter(left_s=None):
    return Drainer.KARPENTER, Limits(Patience.MAX_WAIT, None if left_s is None else at(left_s))


def notice(left_s, max_grace_s):
    return Drainer.RESERVATION, Limits(Patience.ENDLESS, at(left_s), max_grace_s)


@table(
    row("reboot", karpenter(240), tainted(REBOOTING), rebooting("5m0s")),
    row("forceful reboot", karpenter(-60), tainted(REBOOTING), rebooting("0s")),
    row("reboot without a limit", karpenter(), tainted(REBOOTING), rebooting()),
    row("malformed limit", karpenter(), tainted(REBOOTING), rebooting("soon")),
    row("negative limit", karpenter(), tainted(REBOOTING), rebooting("-5m")),
    row("reboot of a spot node", karpenter(), tainted(REBOOTING, labels=SPOT), rebooting()),
    row("drain after a reboot", karpenter(), tainted(DISRUPTED), rebooting("5m", "False")),
    row("cancelled reboot", karpenter(), tainted(DISRUPTED), rebooting("5m", deleted_at=ago(5))),
    row("interrupted reservation", notice(90, 60), tainted(DISRUPTED), event(INTERRUPTED, 30)),
    row("another warning", karpenter(), tainted(DISRUPTED), event("FailedDraining", 30)),
    # EC2 terminates the instances 30 minutes before the end of their block.
    row("end of a block", notice(480, 300), deleted_in_block(), block(38 * MINUTE)),
    row("deletion earlier in a block", karpenter(1800), deleted_in_block(), block(HOUR)),
    row("block with an unknown end", notice(540, 300), deleted_in_block()),
    row("drift in such a block", karpenter(), deleted_in_block("DisruptionReason")),
)
def test_drainer_and_limits(objects, options, expected):
    view = build_view(objects, options)
    node = view.node("a")
    assert (drainers.find_drainer(view, node), drainers.get_limits(view, node, at(0))) == expected
