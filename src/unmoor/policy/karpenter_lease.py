"""Decides from its leader election Lease whether Karpenter is running."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import Literal

import msgspec

from unmoor.model.cluster import Lease
from unmoor.model.moment import rfc3339

LEASE_NAME = "karpenter-leader-election"
DEFAULT_DURATION_S = 15


class KarpenterStatus(msgspec.Struct, frozen=True):
    """Whether Karpenter is running. ``namespace`` and ``pod`` name its leader if it is alive.

    "absent" does not prove that there is no Karpenter: its leader election can be turned off, and
    EKS Auto Mode runs it outside the cluster.
    """

    state: Literal["alive", "stale", "absent"]
    message: str
    namespace: str = ""
    pod: str = ""


def judge_leases(leases: Iterable[Lease], now: datetime) -> KarpenterStatus:
    """Return Karpenter's status, given its Leases from all namespaces.

    An earlier installation may have left one behind, so the latest renewal decides. The holder's
    clock wrote that time, so a difference between its clock and ours shifts the expiry.
    """

    def age_s(lease: Lease) -> float:
        renewed = lease.spec.renew_time
        is_held = lease.spec.holder_identity
        return (now - renewed).total_seconds() if is_held and renewed else float("inf")

    lease = min(leases, key=lambda lease: (age_s(lease), lease.key), default=None)
    if lease is None:
        return KarpenterStatus("absent", f"no namespace has a Lease named {LEASE_NAME}")
    subject, spec = f"Karpenter's Lease {lease.namespace}/{lease.name}", lease.spec
    if not spec.holder_identity or spec.renew_time is None:
        return KarpenterStatus("stale", f"{subject} has no holder")
    if age_s(lease) > (spec.lease_duration_seconds or DEFAULT_DURATION_S):
        return KarpenterStatus("stale", f"{subject} was last renewed at {rfc3339(spec.renew_time)}")
    pod = spec.holder_identity.partition("_")[0]  # The identity is "<host name>_<uuid>".
    return KarpenterStatus("alive", f"{subject} is held by {pod}", lease.namespace, pod)
