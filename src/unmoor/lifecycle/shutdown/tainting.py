"""The effects that the controller and ``unmoor rescue`` share: ask for proof, taint, untaint.

Taint and record are written in one patch, on the version of the Node that was judged: a kubelet
that has reported since makes it fail. The patch expires with its proof.

Must not: decide when.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Literal

import msgspec

from unmoor.lifecycle.effects import Fact, Observe, Patch, patch_as_seen
from unmoor.lifecycle.step import Step
from unmoor.model import names
from unmoor.model.kinds import REPLICA_SETS, STATEFUL_SETS, ref_of
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.snapshot import View
from unmoor.model.taint import NO_EXECUTE, Taint
from unmoor.policy.shutdown import power
from unmoor.policy.shutdown.situation import situation_of
from unmoor.policy.shutdown.taint_record import TAINT, Record

WORKLOAD_KINDS = (REPLICA_SETS.kind, STATEFUL_SETS.kind)
BACKOFF_SHARE = 0.02
BACKOFF_MAX = 6
"""The pause between questions is that share of the outage, from 1 to 6 ``cadence.powerPoll``."""


def ask(view: View, node: Node, since: float, moment: Moment) -> Step[Any]:
    """Ask all sources for the power state when that is due. ``since``: as ``power.read`` has it."""
    poll_s = view.settings.cadence.power_poll_s
    pause_s = min(max(poll_s, (moment.mono - since) * BACKOFF_SHARE), BACKOFF_MAX * poll_s)
    effects, wake_at = [], moment.after(pause_s)
    for asked, subject in power.questions(view, node):
        answer = view.answer(asked, subject)
        due = (
            since
            if answer is None
            else answer.again_at(pause_s if answer.asked_at >= since else 0.0)
        )
        if moment.mono < due:
            wake_at = min(wake_at, due)
        else:
            why = f"is node {node.name} powered off?"
            effects.append(Observe(asked=asked, subject=subject, ref=ref_of(node), why=why))
    return Step(effects=tuple(effects), wake_at=wake_at)


def add(
    view: View,
    node: Node,
    proof: power.Reading,
    moment: Moment,
    *,
    by: Literal["controller", "rescue"],
    effect: str = NO_EXECUTE,
) -> Patch:
    """Add the out-of-service taint and its record."""
    at = moment.wall.replace(microsecond=0)  # the API keeps whole seconds
    leaving = situation_of(view, node, moment).pods_left
    workloads = {
        (owner.kind, pod.namespace, owner.name)
        for pod in view.pods_on(node.name)
        if (owner := pod.metadata.controller) is not None and owner.kind in WORKLOAD_KINDS
        if "/".join(pod.key) in leaving
    }
    record = Record(by, at, proof.detail, tuple(sorted(workloads)), view.identity.cluster)
    taint = msgspec.structs.replace(TAINT, effect=effect, time_added=at)
    fact = Fact("out_of_service_taints_added_total", {"proof": proof.source})
    body = _body((*node.spec.taints, taint), msgspec.json.encode(record).decode())
    patch = patch_as_seen(node, body, why=proof.detail, facts=(fact,))
    return msgspec.structs.replace(patch, expires_at=proof.expires_at)


def remove(node: Node, taints: Collection[Taint], reason: str) -> Patch:
    """Remove these taints and the record. ``reason`` is the metric's label."""
    kept = tuple(one for one in node.spec.taints if one not in taints)
    facts = (Fact("out_of_service_taints_removed_total", {"reason": reason}),) if taints else ()
    why = f"no longer out of service: {reason}"
    return patch_as_seen(node, _body(kept, None), why=why, facts=facts)


def _body(taints: tuple[Taint, ...], record: str | None) -> dict[str, Any]:
    return {
        "metadata": {"annotations": {names.OUT_OF_SERVICE_RECORD: record}},
        "spec": {"taints": [msgspec.to_builtins(one) for one in taints] or None},
    }
