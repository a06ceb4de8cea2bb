"""Is the machine behind a node alive, whatever the cloud says?

A cloud that knows no such machine may have been asked in the wrong account or region. A kubelet
that renews its lease, or a fencing plug-in that reports the power as on, is better evidence: the
machine runs. What nobody renews proves nothing.

Must not: conclude from silence that a machine is gone.
"""

from __future__ import annotations

from unmoor.model import names
from unmoor.model.base import condition_of
from unmoor.model.fencing import PowerState
from unmoor.model.kinds import LEASES
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.observation import Asked
from unmoor.model.snapshot import View


def sign_of_life(view: View, provider_id: str, moment: Moment) -> str:
    """Return a clause that says what shows that this machine runs; "" when nothing does."""
    for node in view.nodes_of(provider_id):
        if _is_renewing(view, node, moment):
            return f"the kubelet of node {node.name} renews its lease"
        power = view.answer(Asked.POWER, node.uid)
        lately = moment.mono - view.settings.cadence.heartbeat_s
        if power is not None and power.result == PowerState.ON and power.at.mono > lately:
            return f"the fencing plug-in reports the power of node {node.name} as on"
    return ""


def _is_renewing(view: View, node: Node, moment: Moment) -> bool:
    """True when the kubelet reports Ready as True or False, and has renewed its lease lately.

    The control plane marks a silent node Unknown within a minute, by its own clock. The lease is
    written by the node's clock, so "lately" is generous (``cadence.heartbeat``): it counts where
    nobody keeps the condition up.
    """
    lease = view.get(LEASES, node.name, names.NODE_LEASES)
    renewed_at = None if lease is None else lease.spec.renew_time
    ready = condition_of(node.status.conditions, "Ready")
    if renewed_at is None or ready is None or ready.status == "Unknown":
        return False
    return moment.since_s(renewed_at) < view.settings.cadence.heartbeat_s
