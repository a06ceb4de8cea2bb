"""Out-of-service effects shared by the controller and ``unmoor rescue``.

The taint and the annotation that records who set it are written in one patch. It has a
resourceVersion precondition, so it fails if the kubelet has reported since. It is not sent once the
reading that showed the instance powered off has expired.
"""

from collections.abc import Collection
from typing import Any, Literal

import msgspec

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.taint import NO_EXECUTE, Taint
from unmoor.model.kinds import REPLICA_SETS, STATEFUL_SETS, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.shutdown import power_state
from unmoor.policy.shutdown.non_graceful import get_lost_node_status
from unmoor.policy.shutdown.out_of_service_taint import TAINT, TaintRecord
from unmoor.steps.effects import MetricSample, Observe, Patch, patch_if_unchanged
from unmoor.steps.step import Step

WORKLOAD_KINDS = (REPLICA_SETS.kind, STATEFUL_SETS.kind)
BACKOFF_RATIO = 0.02
MAX_INTERVAL_FACTOR = 6
"""The interval between power state queries is BACKOFF_RATIO times the length of the outage so
far, clamped to between 1 and MAX_INTERVAL_FACTOR times ``timing.powerPollInterval``.
"""


def query_power_state(view: View, node: Node, since: float, moment: Moment) -> Step[Any]:
    """Query the cloud and the fencing plug-in for the power state, when each is due. ``since``
    is the monotonic start of the outage; earlier results are stale.
    """
    poll_s = view.settings.timing.power_poll_interval_s
    every_s = min(max(poll_s, (moment.mono - since) * BACKOFF_RATIO), MAX_INTERVAL_FACTOR * poll_s)
    effects, wake_at = [], moment.after(every_s)
    for kind, subject in power_state.list_power_queries(view, node):
        obs = view.observation(kind, subject)
        due = since if obs is None else obs.retry_at(every_s if obs.requested_at >= since else 0.0)
        if moment.mono < due:
            wake_at = min(wake_at, due)
        else:
            cause = f"checking whether node {node.name} is powered off"
            effects.append(Observe(kind=kind, subject=subject, ref=object_ref(node), cause=cause))
    return Step(effects=tuple(effects), wake_at=wake_at)


def add(
    view: View,
    node: Node,
    proof: power_state.PowerReading,
    moment: Moment,
    *,
    by: Literal["controller", "rescue"],
    effect: str = NO_EXECUTE,
) -> Patch:
    at = moment.wall.replace(microsecond=0)  # The API keeps whole seconds.
    to_delete = get_lost_node_status(view, node, moment).pods_left
    workloads = {
        (owner.qualified_kind, pod.namespace, owner.name)
        for pod in view.pods_on(node.name)
        if (owner := pod.metadata.controller) is not None and owner.qualified_kind in WORKLOAD_KINDS
        if "/".join(pod.key) in to_delete
    }
    record = TaintRecord(by, at, proof.detail, tuple(sorted(workloads)), view.identity.cluster)
    taint = msgspec.structs.replace(TAINT, effect=effect, time_added=at)
    metric = MetricSample("out_of_service_taints_added_total", {"proof": proof.source})
    body = _body((*node.spec.taints, taint), msgspec.json.encode(record).decode())
    patch = patch_if_unchanged(node, body, cause=proof.detail, metrics=(metric,))
    return msgspec.structs.replace(patch, expires_at=proof.expires_at)


def remove(node: Node, taints: Collection[Taint], reason: str) -> Patch:
    """Return a patch that removes ``taints`` and the annotation that records who set them.

    ``reason`` labels the removal metric.
    """
    kept = tuple(node_taint for node_taint in node.spec.taints if node_taint not in taints)
    metrics = (
        (MetricSample("out_of_service_taints_removed_total", {"reason": reason}),) if taints else ()
    )
    cause = f"no longer out of service: {reason}"
    return patch_if_unchanged(node, _body(kept, None), cause=cause, metrics=metrics)


def _body(taints: tuple[Taint, ...], record: str | None) -> dict[str, Any]:
    return {
        "metadata": {"annotations": {names.OUT_OF_SERVICE_RECORD: record}},
        "spec": {"taints": [msgspec.to_builtins(node_taint) for node_taint in taints] or None},
    }
