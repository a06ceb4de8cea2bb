"""Has the cloud said what it sells? Else it is asked, once in a while (``policy.stock``).

Must not: use the answer.
"""

from __future__ import annotations

from unmoor.engine import node_classes
from unmoor.lifecycle.effects import Observe
from unmoor.model.kinds import PROVISIONERS
from unmoor.model.moment import Moment
from unmoor.model.node_template import validate
from unmoor.model.observation import Asked
from unmoor.model.selection import wish_of
from unmoor.model.snapshot import View
from unmoor.policy import stock


def asked(view: View, moment: Moment) -> tuple[Observe, ...]:
    """Return the queries for instance types and discoveries that are due."""
    sold, scheme = stock.types_of(view), view.identity.scheme
    is_due = sold is None or moment.mono >= stock.ask_again_at(view, sold)
    types = (Observe(asked=Asked.INSTANCE_TYPES, subject=scheme),) if is_due and scheme else ()
    return (*types, *discoveries_due(view, moment))


def discoveries_due(view: View, moment: Moment) -> tuple[Observe, ...]:
    """Return the discoveries that pools need and the node template controller has not made.

    That controller does not see a Provisioner's inline ``provider``, and may lag behind a new pool.
    """
    cadence, due = view.settings.cadence, []
    for subject, is_inline in _subjects(view).items():
        if (answer := view.answer(Asked.SELECTION, subject)) is not None:
            is_failed = answer.problem is not None
            pause_s = cadence.pending_pod_retry_s if is_failed else cadence.node_template_refresh_s
            if moment.mono < answer.again_at(pause_s if is_inline else 2 * pause_s):
                continue
        due.append(Observe(asked=Asked.SELECTION, subject=subject))
    return tuple(due)


def is_discovery_pending(view: View) -> bool:
    """True until every pool's selectors have had a first answer, be it an error."""
    return any(view.answer(Asked.SELECTION, subject) is None for subject in _subjects(view))


def _subjects(view: View) -> dict[str, bool]:
    """The selectors of all valid node templates in use, and whether a pool has them inline."""
    subjects: dict[str, bool] = {}
    for provisioner in view.sorted(PROVISIONERS) if view.identity.scheme else ():
        template = node_classes.find_template(view, provisioner)
        if template is not None and not validate(template):
            subject = wish_of(template).subject
            subjects[subject] = subjects.get(subject) or provisioner.spec.provider is not None
    return subjects
