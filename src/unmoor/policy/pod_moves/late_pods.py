"""The table that says what happens when a new pod does not become available.

**When.** A move has one clock. It starts when the old pod is released or begins to wait, or else
when the new pod starts. ``move_clock`` reads it during a drain, and ``drift.unready`` on new nodes.

| the move | the clock ends after |
|---|---|
| A new pod on a new node of a rollout | 10 minutes |
| A surge | 10 minutes, or 20 to 60 without an error, or under a minute if the pod is refused |
| An eviction, while the cluster shows that the successor fails | 1 minute |
| An eviction of the last replica, or one that a topology constraint delays | 5 minutes |
| Any other eviction | 10 minutes |

These are the defaults, and a workload that starts slowly gets longer.

**What.** The first row that matches decides. A workload's *floor* is the number of pods that its
own rolling update keeps available, and a *batch* is as many as that update replaces at once. A
node's *wait* for a workload ends after ``unmoor.maxWait``, 72 hours by default, and only if the
node is drifted, expired or unhealthy.

| if | then |
|---|---|
| The pod failed on a canary, and nothing clears the template. | The rollout halts. |
| Two workloads' evicted pods fail after the canary, and nothing clears it. | The rollout halts. |
| A PDB or an annotation requires the surge. | The drain is cancelled. |
| One of the exceptions below applies. | The next batch is evicted. |
| The node's wait for this workload has not ended. | The drain is cancelled. |
| The pool's rollout has halted. | The old pod stays. |
| ``terminationGracePeriod`` or ``expireAfter`` has ended the wait. | The next batch is evicted. |
| The pool's canary has not passed. | The old pod stays. |
| A ``maxWait`` that the user has set has ended the wait. | The next batch is evicted. |
| No successor can be created, or get its image or configuration. | The old pod stays. |
| The workload is below its floor already, or would lose its majority. | The old pod stays. |
| None of these applies. | One old pod is evicted, which takes the workload below its floor. |

After a cancelled drain, the remaining old pods keep running, and the node is tried again later. A
pod that stays cancels the drain too, and its node raises an alert. A drain that cannot be cancelled
holds the pod until its own deadline.

The node template is *cleared* if the workload's new pods, or its standbys, fail on the old template
too. For a surging pod, it is also cleared if other pods work on it, or if a user has resumed the
rollout. That workload's later failures then count like those after the canary.

**Exceptions.** These evict the next batch when the clock ends, although the wait has not:

- The node is deleted or interrupted. Under the webhook, the workload must have been broken before,
  and keeps its last pod and its majority.
- The node is unhealthy and being repaired, and the pod does not surge.
- The node has halted a rollout and has an unready replica, and the pod does not surge.
- The surge is best-effort, or its second attempt shows that the old pod is in the new one's way.
- The user has set ``unmoor.lastReplicaWait``, a topology constraint keeps the new pod Pending, or
  the pods run to completion. None of these three costs a majority.

A pod that is in its successor's way still stays while the rollout is halted. ``late_moves``
collects the facts for a drain, and ``drift.rollout_health`` those for a rollout.
"""

from enum import Enum, auto
from typing import NamedTuple

from unmoor.policy.drain.max_wait import WaitEnd


class Template(Enum):
    """What a pool's rollout has shown about its template, from worst to best."""

    FAILED = auto()
    UNTESTED = auto()
    PASSED = auto()
    """A canary has passed, a pod has been ready on it for the bake time, or no node is drifted."""


class LatePod(NamedTuple):
    """The facts about a move whose clock has ended."""

    has_failed_on_canary: bool = False
    is_second_failure: bool = False
    """After the canary, the evicted pods of this workload and of another one have failed."""
    is_template_cleared: bool = False
    is_surge_required: bool = False
    has_exception: bool = False
    wait_end: WaitEnd | None = None
    template: Template = Template.PASSED
    cannot_start: bool = False
    is_below_floor: bool = False
    costs_majority: bool = False


class LateOutcome(Enum):
    """What happens. Each outcome that keeps a pod beyond its wait has the reason as its value."""

    HALT = auto()
    CANCEL = auto()
    EVICT_BATCH = auto()
    EVICT_ONE = auto()
    AWAIT_RESUME = "the pool's rollout is halted"
    AWAIT_CANARY = "the pool's canary has not passed"
    AWAIT_FIX = "no new pod can be created or pull its image"
    AWAIT_FLOOR = "the workload is below its floor already"
    AWAIT_MAJORITY = "the workload would lose its majority"

    @property
    def evicts(self) -> bool:
        return self in {LateOutcome.EVICT_BATCH, LateOutcome.EVICT_ONE}

    @property
    def note(self) -> str:
        """Why the end of the wait does not move the pod, or "" for another outcome."""
        is_kept = isinstance(self.value, str)
        return f"unmoor.maxWait does not end this wait, because {self.value}" if is_kept else ""


def decide(late: LatePod) -> LateOutcome:
    """Return the outcome of the first row of the table that matches."""
    is_template_blamed = not late.is_template_cleared
    rows = (
        (late.has_failed_on_canary and is_template_blamed, LateOutcome.HALT),
        (late.is_second_failure and is_template_blamed, LateOutcome.HALT),
        (late.is_surge_required, LateOutcome.CANCEL),
        (late.has_exception, LateOutcome.EVICT_BATCH),
        (late.wait_end is None, LateOutcome.CANCEL),
        (late.template is Template.FAILED, LateOutcome.AWAIT_RESUME),
        (late.wait_end is WaitEnd.FORCED, LateOutcome.EVICT_BATCH),
        (late.template is Template.UNTESTED, LateOutcome.AWAIT_CANARY),
        (late.wait_end is WaitEnd.SET, LateOutcome.EVICT_BATCH),
        (late.cannot_start, LateOutcome.AWAIT_FIX),
        (late.is_below_floor, LateOutcome.AWAIT_FLOOR),
        (late.costs_majority, LateOutcome.AWAIT_MAJORITY),
    )
    return next((outcome for matches, outcome in rows if matches), LateOutcome.EVICT_ONE)
