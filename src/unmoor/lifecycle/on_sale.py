"""Reads that bypass the informer caches: cloud discovery and live API reads.

A watch may stall, so the view can miss pods and nodes. Before an irreversible step, a controller
reads from the API server; the result is merged into the view, and the next reconcile decides on it.
Instance types and selector results are refreshed periodically.
"""

from __future__ import annotations

from unmoor.engine import node_classes
from unmoor.lifecycle.effects import Observe
from unmoor.model.kinds import PROVISIONERS
from unmoor.model.moment import Moment
from unmoor.model.node_template import validate
from unmoor.model.observation import QueryKind
from unmoor.model.selection import template_selectors
from unmoor.model.snapshot import View
from unmoor.policy import stock


def cloud_queries_due(view: View, moment: Moment) -> tuple[Observe, ...]:
    """Return the queries for instance types and discoveries that are due."""
    cached, scheme = stock.get_observed_types(view), view.identity.scheme
    is_due = cached is None or moment.mono >= stock.get_refresh_time(view, cached)
    types = (Observe(kind=QueryKind.INSTANCE_TYPES, subject=scheme),) if is_due and scheme else ()
    return (*types, *discoveries_due(view, moment))


def discoveries_due(view: View, moment: Moment) -> tuple[Observe, ...]:
    """Return the discoveries that pools need and the node template controller has not made.

    That controller does not see a Provisioner's inline ``provider``, and may lag behind a new pool.
    """
    timing, due = view.settings.cadence, []
    for subject, is_inline in _selector_keys(view).items():
        if (observation := view.observation(QueryKind.SELECTION, subject)) is not None:
            is_failed = observation.problem is not None
            pause_s = timing.pending_pod_retry_s if is_failed else timing.node_template_refresh_s
            if moment.mono < observation.retry_at(pause_s if is_inline else 2 * pause_s):
                continue
        due.append(Observe(kind=QueryKind.SELECTION, subject=subject))
    return tuple(due)


def is_discovery_pending(view: View) -> bool:
    """Check whether any pool's selectors still lack a first result or error."""
    return any(
        view.observation(QueryKind.SELECTION, subject) is None for subject in _selector_keys(view)
    )


def _selector_keys(view: View) -> dict[str, bool]:
    """The selectors of all valid node templates in use, and whether a pool has them inline."""
    keys: dict[str, bool] = {}
    for provisioner in view.sorted(PROVISIONERS) if view.identity.scheme else ():
        template = node_classes.find_template(view, provisioner)
        if template is not None and not validate(template):
            subject = template_selectors(template).subject
            keys[subject] = keys.get(subject) or provisioner.spec.provider is not None
    return keys
