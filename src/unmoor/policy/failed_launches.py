"""May a provisioner be asked for a replacement, after its last ones did not come up? (R59)

Not for a while, whatever nodes and method: an image that does not boot fails for each node, and
one command after the other would keep everything else waiting.

Must not: weigh choices (``removal``).
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import takewhile

from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import rfc3339
from unmoor.policy import backoff
from unmoor.policy.look import Look
from unmoor.policy.removal import Refused, Removal
from unmoor.policy.verdict import Reason

FAILED_LEAST = 2
"""After so many commands in a row for which machines of a provisioner did not come up it is not
asked for any, for a while."""


def about(look: Look, removal: Removal) -> Refused | None:
    """Say whose machines have not come up, one command after the other; None for nobody's."""
    cadence = look.view.settings.cadence
    for maker in sorted({one.provisioner for one in removal.plan.machines}):
        failed = _failed_in_a_row(look, maker)
        # One alone may have had a reason of its own.
        ends = [one.status.finished_at for one in failed[FAILED_LEAST - 1 :]]
        again = backoff.until((end for end in ends if end is not None), cadence, look.moment)
        if again is not None:
            last = failed[-1]
            message = (
                f"machines of provisioner {maker} did not come up for {len(failed)} commands, one "
                f"after the other, at last for {last.name}: {last.status.message}; it is asked for "
                f"one again at {rfc3339(again)}"
            )
            return Refused(Reason.REPLACEMENT_FAILED, message)
    return None


def _failed_in_a_row(look: Look, maker: str) -> Sequence[Disruption]:
    """The last commands that waited for machines of a provisioner, back to one that succeeded."""
    cadence = look.view.settings.cadence
    waited = [
        one
        for one in look.view.sorted(DISRUPTIONS)
        if any(machine.provisioner == maker for machine in one.spec.replacements)
        and (one.has_failed or one.phase is DisruptionPhase.SUCCEEDED)
        and backoff.is_counted(one.status.finished_at, cadence, look.moment)
    ]
    waited.sort(key=lambda one: one.order)
    return tuple(takewhile(lambda one: one.has_failed, reversed(waited)))[::-1]
