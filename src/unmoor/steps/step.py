"""The result of a reconcile: ``reconcile(view, key, memory, moment) -> Step``.

Memory and observations are lost at every restart, and the swarm erases them at random. That has
only these costs:

- Backoffs end early, so an unavailable offering may cause one more failed launch.
- Waits start again. A drain deadline may come up to five minutes later, and a deleted NodeClaim
  whose launch was rejected waits up to seven minutes for an instance.
- Nominations are forgotten, except those in ``unmoor.dev/made-for``. A pod may be planned again,
  and a new node may stay empty.
- Soft taints that a user has removed may return.
- Interruption notices are delivered again, events may be repeated or missed, and counters restart.
"""

from typing import Any

import msgspec

from unmoor.model.moment import earliest
from unmoor.steps.effects import AnyEffect, MetricSample, publish_all
from unmoor.steps.verdict import Verdict

MAX_EFFECTS = 5_000
"""More effects than this in one step indicate a bug."""


class Step[M](msgspec.Struct, frozen=True):
    """The effects, memory, verdicts and requeue time of one reconcile.

    ``memory`` is in-process state per reconciler: losing it may cost time, never correctness.
    ``wake_at`` is monotonic; None waits for the next change. ``metrics`` are recorded whether or
    not the effects succeed.
    """

    effects: tuple[AnyEffect, ...] = ()
    memory: M | None = None
    verdicts: tuple[Verdict, ...] = ()
    wake_at: float | None = None
    metrics: tuple[MetricSample, ...] = ()

    def __post_init__(self) -> None:
        if len(self.effects) > MAX_EFFECTS:
            raise ValueError(f"step has {len(self.effects)} effects; the limit is {MAX_EFFECTS}")


def join[M](first: Step[M], second: Step[M]) -> Step[M]:
    """Combine two steps. The second's memory wins if it has one."""
    return Step(
        effects=first.effects + second.effects,
        memory=second.memory if second.memory is not None else first.memory,
        verdicts=first.verdicts + second.verdicts,
        wake_at=earliest(first.wake_at, second.wake_at),
        metrics=first.metrics + second.metrics,
    )


def report_step(*verdicts: Verdict, wake_at: float | None = None) -> Step[Any]:
    return Step(effects=publish_all(verdicts), verdicts=verdicts, wake_at=wake_at)
