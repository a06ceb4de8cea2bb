"""Garbage collects orphaned Leases in ``kube-node-lease``.

The kubelet makes its Node the owner of its Lease. A Lease with no owner and no node of the same
name is left over from a deleted node.
"""

from typing import Any

from unmoor.model import names
from unmoor.model.kinds import LEASES
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import MetricSample, delete_if_unchanged
from unmoor.steps.step import Step


def reconcile(view: View, key: str, memory: None, moment: Moment) -> Step[Any]:
    """Delete the Lease named ``key`` if it is orphaned."""
    del memory
    lease = view.get(LEASES, key, names.NODE_LEASES)
    if lease is None or lease.is_deleting or lease.metadata.owner_references:
        return Step()
    if view.node(lease.name) is not None:
        return Step()
    age_s = moment.since_s(lease.metadata.creation_timestamp)
    # A starting kubelet creates its Lease before its Node.
    grace_s = view.settings.timing.lease_gc_grace_period_s
    if age_s < grace_s:
        return Step(wake_at=moment.after(grace_s - age_s))
    # A concurrent renewal may set the owner, so the resourceVersion is a precondition.
    metrics = (MetricSample("nodes_leases_deleted"),)
    return Step(effects=(delete_if_unchanged(lease, cause="its node is gone", metrics=metrics),))
