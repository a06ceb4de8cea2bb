"""The cluster's NodeResourcesFit strategy, which no Kubernetes API shows.

Unless a setting states it, it follows from the placements that recent commands have recorded.

Both strategies are assumed to weigh CPU and memory equally, with the default weights of the
plugins.
"""

from unmoor.model.config.settings import LEAST_ALLOCATED, MOST_ALLOCATED
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.state.snapshot import View

SETTING = "unmoor.schedulerScoring"
MIN_PLACEMENTS = 5
RECENT_PLACEMENTS = 20
"""Older placements are ignored, so that a change of the strategy is noticed."""


def get_scoring(view: View) -> str:
    """Return the stated strategy, or MostAllocated if it explains most recent placements."""
    if stated := view.settings.scheduler_scoring:
        return stated
    commands = view.all(DISRUPTIONS).values()
    recorded = [(c.sort_key, c.status.scoring) for c in commands if c.status.scoring]
    least = most = 0
    for _, evidence in sorted(recorded, reverse=True):
        least, most = least + evidence.least_allocated, most + evidence.most_allocated
        if least + most >= RECENT_PLACEMENTS:
            break
    return MOST_ALLOCATED if most >= max(MIN_PLACEMENTS, least + 1) else LEAST_ALLOCATED


def list_notes(view: View) -> list[str]:
    """Return a note for reports, unless the strategy is kube-scheduler's default."""
    if get_scoring(view) == LEAST_ALLOCATED:
        return []
    source = f"{SETTING} states" if view.settings.scheduler_scoring else "recent drains show"
    return [f"pods are placed by the scheduler's MostAllocated scoring, as {source}"]
