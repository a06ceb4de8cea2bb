"""Decides from its leader election Lease whether Karpenter is running."""

from collections.abc import Iterable, Mapping
from datetime import datetime
from math import inf
from typing import Literal

import msgspec

from unmoor.model.cluster import Lease
from unmoor.model.core.meta import Key
from unmoor.model.moment import rfc3339

LEASE_NAME = "karpenter-leader-election"
SIMULATED_POD = "simulated-karpenter"
"""The name under which the simulator's model of Karpenter holds the Lease."""
DEFAULT_DURATION_S = 15
RESTART_GRACE_S = 60.0
"""Karpenter counts as restarting for this long after its Lease was released or has expired, or
after the end of an outage of the API server, during which it could not renew the Lease.
"""


class KarpenterStatus(msgspec.Struct, frozen=True):
    """Whether Karpenter is running. ``namespace`` and ``pod`` name its leader if it is alive.

    ``pod`` is a host name, so it names a node if the leader uses the host's network.

    "absent" does not prove that there is no Karpenter: its leader election can be turned off, and
    EKS Auto Mode runs it outside the cluster.
    """

    state: Literal["alive", "stale", "absent"]
    message: str
    namespace: str = ""
    pod: str = ""
    is_restarting: bool = False
    """Whether the Lease is stale, but ``RESTART_GRACE_S`` is not over."""
    leader_since: datetime | None = None


def judge_leases(
    leases: Iterable[Lease],
    now: datetime,
    *,
    since_outage_s: float = inf,
    observed_ages_s: Mapping[Key, float] = frozendict(),
) -> KarpenterStatus:
    """Return Karpenter's status, given its Leases from all namespaces.

    An earlier installation may have left one behind, so the latest renewal decides. The holder's
    clock wrote that time, so a difference between its clock and ours shifts the expiry. A caller
    that has watched a renewal avoids this, by giving the time since then in ``observed_ages_s``.
    As in client-go's leader election, a renewal that a hung watch delivers late counts as new.
    """

    def age_s(lease: Lease) -> float:
        renewed = lease.spec.renew_time
        return observed_ages_s.get(lease.key, (now - renewed).total_seconds()) if renewed else inf

    def rank(lease: Lease) -> tuple[float, tuple[str, ...]]:
        # A Lease that was just released must not hide one that is held.
        return age_s(lease) + (0 if lease.spec.holder_identity else DEFAULT_DURATION_S), lease.key

    lease = min(leases, key=rank, default=None)
    if lease is None:
        return KarpenterStatus("absent", f"no namespace has a Lease named {LEASE_NAME}")
    subject, spec = f"Karpenter's Lease {lease.namespace}/{lease.name}", lease.spec
    duration_s = (spec.lease_duration_seconds or DEFAULT_DURATION_S) if spec.holder_identity else 0
    if spec.renew_time is None:
        return KarpenterStatus("stale", f"{subject} has no holder")
    if not spec.holder_identity or age_s(lease) > duration_s:
        renewed = f"was last renewed at {rfc3339(spec.renew_time)}"
        message = f"{subject} {renewed if spec.holder_identity else 'has no holder'}"
        is_restarting = min(age_s(lease) - duration_s, since_outage_s) < RESTART_GRACE_S
        return KarpenterStatus("stale", message, is_restarting=is_restarting)
    pod = spec.holder_identity.partition("_")[0]  # The identity is "<host name>_<uuid>".
    message = f"{subject} is held by {pod}"
    return KarpenterStatus("alive", message, lease.namespace, pod, leader_since=spec.acquire_time)
