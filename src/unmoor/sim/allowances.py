"""The server's actual state and history, and the tolerances that invariants apply.

The history is built from every write to the server, and objects are its raw JSON. Nothing here uses
unmoor's decision code, because a checker that shares a bug with it cannot detect that bug.
Tolerances cover only what a process cannot know.
"""

from __future__ import annotations

import msgspec


class InvariantTolerances(msgspec.Struct, kw_only=True):
    """The tolerances of one run. Fault injection and user actions widen them."""

    watch_lag_s: float
    """A pod bound more recently than this may be unknown to a process."""
    staleness_s: float = 0.0
    """Maximum age of a process's cache, given that a watch can hang unnoticed."""
    skew_s: float = 0.0
    """The largest wall clock skew so far. Skew never shortens a grace period, because waits are
    also measured on the monotonic clock.
    """
    invisible_s: float = 0.0
    """How long the cloud may hide a new instance."""
    stuck_s: float = 60.0
    """How long past its grace period a terminating pod is waited for."""
    deadline_s: float | None = None
    """The shortest cluster-wide drain deadline ever set."""
    min_deadline_s: float = 300.0
    """A longer deadline never expires sooner than this, whatever the skew."""
    cooldown_s: float = 1800.0
    """The shortest workload cooldown ever set."""
    returning_pod_rounds: int = 3
    """How often an owner's pods may return before the drain stops waiting for them (R1)."""
