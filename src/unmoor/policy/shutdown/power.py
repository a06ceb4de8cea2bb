"""Is the machine of a node proven to be powered off? (004:233, R74)

Proof is a recent answer about this one machine, to a question put after its kubelet fell silent:
"stopped" or "terminated" from the cloud, or "off" from the fencing plug-in. If either says that the
machine is on, there is no proof.

Must not: take a list, an error, "not found" or silence for proof.
"""

from __future__ import annotations

from datetime import datetime

import msgspec

from unmoor.model import names
from unmoor.model.base import condition_of
from unmoor.model.fencing import PowerState
from unmoor.model.instance import CloudInstance
from unmoor.model.kinds import LEASES
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.observation import Answer, Asked
from unmoor.model.snapshot import View
from unmoor.policy.ownership import is_our_scheme

LEASE_DURATION_S = 40.0
"""A kubelet that has not renewed its Lease for this long is silent (the kubelet's default)."""


class Heartbeat(msgspec.Struct, frozen=True):
    """What was seen of the Lease of a node that is not Ready.

    ``silent_at``: from when on its kubelet counts as silent (monotonic). ``has_renewed``: we saw a
    renewal happen, which holds whatever the node's clock shows.
    """

    renew_time: datetime | None
    silent_at: float
    has_renewed: bool = False

    def is_renewing(self, moment: Moment) -> bool:
        """True when the kubelet was seen to run, and has not fallen silent since."""
        return self.has_renewed and moment.mono < self.silent_at


class Reading(msgspec.Struct, frozen=True):
    """The power state, a clause that says how it is known, and "cloud", "fencing" or "".

    ``is_going``: the machine is being terminated, so it does not start again.
    ``expires_at``: until when "off" is proof (monotonic).
    """

    state: PowerState
    detail: str
    source: str = ""
    is_going: bool = False
    expires_at: float = 0.0

    @property
    def is_running(self) -> bool:
        """True when it is on. A stopped machine that is being terminated only seems to be."""
        return self.state is PowerState.ON and not self.is_going


def heartbeat(view: View, node: Node, before: Heartbeat | None, moment: Moment) -> Heartbeat:
    """Bring ``before`` up to date. A Lease's stamp counts at first sight, then only its changes."""
    lease = view.get(LEASES, node.name, names.NODE_LEASES)
    renew_time = None if lease is None else lease.spec.renew_time
    if before is not None:
        if renew_time in {None, before.renew_time}:
            return before
        return Heartbeat(renew_time, moment.after(LEASE_DURATION_S), has_renewed=True)
    last = renew_time or node.metadata.creation_timestamp or moment.wall
    ready = condition_of(node.status.conditions, "Ready")
    lost_at = ready.last_transition_time if ready and ready.status == "Unknown" else None
    if lost_at is not None and last <= lost_at:  # the control plane has waited already
        return Heartbeat(renew_time, moment.mono)
    age_s = min(max(moment.since_s(last), 0.0), LEASE_DURATION_S)
    return Heartbeat(renew_time, moment.after(LEASE_DURATION_S - age_s))


def questions(view: View, node: Node) -> tuple[tuple[Asked, str], ...]:
    """Return (question, subject) for each source that may know this node's machine."""
    is_in_cloud = bool(node.provider_id) and is_our_scheme(node.provider_id, view.identity)
    return (
        *(((Asked.INSTANCE, node.provider_id),) if is_in_cloud else ()),
        *(((Asked.POWER, node.uid),) if view.identity.has_fencing else ()),
    )


def read(view: View, node: Node, since: float, moment: Moment) -> Reading | None:
    """Combine the answers to questions put at ``since`` (monotonic) or later.

    Returns None while a source has not answered such a question.
    """
    readings = []
    for asked, subject in questions(view, node):
        answer = view.answer(asked, subject)
        if answer is None or answer.asked_at < since:
            return None
        one = _of_cloud(node, answer) if asked is Asked.INSTANCE else _of_fencing(answer)
        most_s = view.settings.cadence.power_proof_s
        if one.state is PowerState.OFF and moment.mono - answer.asked_at > most_s:
            stale = f"{one.detail}, but was asked over {most_s:g} s ago (cadence.powerProof)"
            one = Reading(PowerState.UNKNOWN, stale)
        readings.append(msgspec.structs.replace(one, expires_at=answer.asked_at + most_s))
    for state in (PowerState.ON, PowerState.OFF):
        for one in readings:
            if one.state is state:
                return one
    nobody = (
        f'no configured cloud knows providerID "{node.provider_id}", and there is no fencing '
        "plug-in (give --cloud or --fencing)"
    )
    return Reading(PowerState.UNKNOWN, "; ".join(one.detail for one in readings) or nobody)


def _of_cloud(node: Node, answer: Answer[CloudInstance]) -> Reading:
    found = answer.result
    if answer.problem is not None and not answer.is_missing:
        return Reading(PowerState.UNKNOWN, f"the cloud did not answer: {answer.problem.message}")
    if found is None or found.provider_id != node.provider_id:
        return Reading(
            PowerState.UNKNOWN,
            f"the cloud does not find {node.provider_id}, which it would also say of a running "
            "machine in another account or region",
        )
    state = PowerState.OFF if found.state.is_powered_off else PowerState.ON
    detail = f"the cloud reports {node.provider_id} as {found.state}"
    return Reading(state, detail, "cloud", found.state.is_going)


def _of_fencing(answer: Answer[PowerState]) -> Reading:
    if answer.problem is not None:
        return Reading(PowerState.UNKNOWN, f"the fencing plug-in failed: {answer.problem.message}")
    state = answer.result or PowerState.UNKNOWN
    return Reading(state, f"the fencing plug-in reports the power as {state}", "fencing")
