"""Decides whether a node's machine is confirmed to be powered off.

That takes a recent response about this one machine, requested after its kubelet stopped
heartbeating: "stopped" or "terminated" from the cloud, or "off" from the fencing plug-in. If either
source reports the machine as on, it does not count as off. A list result, an error, "not found" or
a missing response never confirms anything.

From the API, a network partition looks like a power cut, and tainting a running node lets two nodes
write to one volume. So no timeout counts as proof, and ``unmoor rescue`` has no flag that skips it.
"""

from datetime import datetime

import msgspec

from unmoor.model import names
from unmoor.model.cloudprovider.types import CloudInstance
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.fencing import PowerState
from unmoor.model.kinds import LEASES
from unmoor.model.moment import Moment
from unmoor.model.state.managed_by import is_managed_scheme
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.snapshot import View

LEASE_DURATION_S = 40.0
"""A kubelet counts as no longer heartbeating after this long without a Lease renewal (its default
Lease duration).
"""


class LeaseHeartbeat(msgspec.Struct, frozen=True):
    """What has been seen of a NotReady node's kubelet Lease.

    ``silent_at`` is the monotonic time at which the Lease expires unless it is renewed.
    ``has_renewed`` means that unmoor saw ``renew_time`` change, which shows that the kubelet was
    alive whatever the node's clock says.
    """

    renew_time: datetime | None
    silent_at: float
    has_renewed: bool = False

    def is_renewing(self, moment: Moment) -> bool:
        """Whether a Lease renewal was observed, and the Lease has not expired since."""
        return self.has_renewed and moment.mono < self.silent_at


class PowerReading(msgspec.Struct, frozen=True):
    """A machine's power state. ``detail`` says how it is known, and ``source`` is "cloud",
    "fencing" or "".

    A machine that ``is_terminating`` will not start again. A reading of "off" may be relied on
    until ``expires_at`` (monotonic).
    """

    state: PowerState
    detail: str
    source: str = ""
    is_terminating: bool = False
    expires_at: float = 0.0

    @property
    def is_running(self) -> bool:
        """Whether the machine is on and not terminating. A stopped machine also reads as on while
        it terminates.
        """
        return self.state is PowerState.ON and not self.is_terminating


def update_heartbeat(
    view: View, node: Node, previous: LeaseHeartbeat | None, moment: Moment
) -> LeaseHeartbeat:
    """Return ``previous`` updated from the Lease.

    The Lease's timestamp comes from the node's clock, so it is trusted only on the first read.
    After that, only a change of the timestamp counts as a heartbeat.
    """
    lease = view.get(LEASES, node.name, names.NODE_LEASES)
    renew_time = None if lease is None else lease.spec.renew_time
    if previous is not None:
        if renew_time in {None, previous.renew_time}:
            return previous
        return LeaseHeartbeat(renew_time, moment.after(LEASE_DURATION_S), has_renewed=True)
    last = renew_time or node.metadata.creation_timestamp or moment.wall
    ready = find_condition(node.status.conditions, "Ready")
    lost_at = ready.last_transition_time if ready and ready.status == "Unknown" else None
    # The control plane set Ready to Unknown after the last renewal, so the Lease has already
    # expired.
    if lost_at is not None and last <= lost_at:
        return LeaseHeartbeat(renew_time, moment.mono)
    age_s = min(max(moment.since_s(last), 0.0), LEASE_DURATION_S)
    return LeaseHeartbeat(renew_time, moment.after(LEASE_DURATION_S - age_s))


def list_power_queries(view: View, node: Node) -> tuple[tuple[QueryKind, str], ...]:
    """Return (query kind, subject) for each source that may know the node's machine."""
    is_in_cloud = bool(node.provider_id) and is_managed_scheme(node.provider_id, view.identity)
    return (
        *(((QueryKind.INSTANCE, node.provider_id),) if is_in_cloud else ()),
        *(((QueryKind.POWER, node.uid),) if view.identity.has_fencing else ()),
    )


def read_power_state(view: View, node: Node, since: float, moment: Moment) -> PowerReading | None:
    """Combine the responses to queries sent at or after ``since`` (monotonic).

    Return None until every source has responded to such a query.
    """
    readings = []
    for kind, subject in list_power_queries(view, node):
        response = view.observation(kind, subject)
        if response is None or response.requested_at < since:
            return None
        reading = (
            _from_cloud(node, response) if kind is QueryKind.INSTANCE else _from_fencing(response)
        )
        ttl_s = view.settings.timing.power_state_ttl_s
        if reading.state is PowerState.OFF and moment.mono - response.requested_at > ttl_s:
            stale = (
                f"{reading.detail}, but that response is over {ttl_s:g} s old "
                "(timing.powerStateTTL)"
            )
            reading = PowerReading(PowerState.UNKNOWN, stale)
        readings.append(msgspec.structs.replace(reading, expires_at=response.requested_at + ttl_s))
    for state in (PowerState.ON, PowerState.OFF):
        for reading in readings:
            if reading.state is state:
                return reading
    no_source = (
        f'providerID "{node.provider_id}" belongs to no configured cloud, and there is no fencing '
        "plug-in (use --cloud or --fencing)"
    )
    return PowerReading(PowerState.UNKNOWN, "; ".join(r.detail for r in readings) or no_source)


def _from_cloud(node: Node, observation: Observation[CloudInstance]) -> PowerReading:
    instance = observation.result
    if observation.problem is not None and not observation.is_not_found:
        return PowerReading(
            PowerState.UNKNOWN, f"the cloud request failed: {observation.problem.message}"
        )
    if instance is None or instance.provider_id != node.provider_id:
        return PowerReading(
            PowerState.UNKNOWN,
            f"the cloud does not find {node.provider_id}, but it may be running in another account "
            "or region",
        )
    state = PowerState.OFF if instance.state.is_powered_off else PowerState.ON
    detail = f"the cloud reports {node.provider_id} as {instance.state}"
    return PowerReading(state, detail, "cloud", instance.state.is_terminating)


def _from_fencing(observation: Observation[PowerState]) -> PowerReading:
    if observation.problem is not None:
        return PowerReading(
            PowerState.UNKNOWN, f"the fencing plug-in failed: {observation.problem.message}"
        )
    state = observation.result or PowerState.UNKNOWN
    return PowerReading(state, f"the fencing plug-in reports the power as {state}", "fencing")
