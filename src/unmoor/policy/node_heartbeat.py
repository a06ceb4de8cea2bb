"""Evidence that a node's machine is running, independent of the cloud API.

If the cloud does not find an instance, unmoor may have queried the wrong account or region. A
renewed kubelet Lease, or a fencing plug-in that reports the power as on, overrules that answer. A
missing heartbeat never proves that a machine is gone.
"""

from unmoor.model import names
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.fencing import PowerState
from unmoor.model.kinds import LEASES
from unmoor.model.moment import Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View


def find_liveness_evidence(view: View, provider_id: str, moment: Moment) -> str:
    """Return a phrase that says why the machine is known to be running, or "" if nothing shows
    that.
    """
    for node in view.nodes_by_provider_id(provider_id):
        if _is_lease_renewed(view, node, moment):
            return f"the kubelet of node {node.name} is renewing its Lease"
        power = view.observation(QueryKind.POWER, node.uid)
        cutoff = moment.mono - view.settings.timing.heartbeat_timeout_s
        if power is not None and power.result == PowerState.ON and power.at.mono > cutoff:
            return f"the fencing plug-in reports node {node.name} as powered on"
    return ""


def _is_lease_renewed(view: View, node: Node, moment: Moment) -> bool:
    """Return whether the kubelet renewed its Lease recently and the Ready condition is not Unknown.

    The control plane sets Ready to Unknown within a minute of the last heartbeat, so
    ``timing.heartbeatTimeout`` matters only if nothing updates the condition. The node's clock or
    this process's may be wrong, so that timeout must also pass on the monotonic clock.
    """
    lease = view.get(LEASES, node.name, names.NODE_LEASES)
    ready = find_condition(node.status.conditions, "Ready")
    if lease is None or lease.spec.renew_time is None or ready is None or ready.status == "Unknown":
        return False
    timeout_s, renewal = view.settings.timing.heartbeat_timeout_s, view.last_renewal(lease.key)
    if renewal is not None and moment.mono - renewal.seen_at < timeout_s:
        return True
    return moment.since_s(lease.spec.renew_time) < timeout_s
