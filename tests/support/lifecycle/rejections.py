"""The requests that the fake API server rejects."""

from unmoor.drain.pdbs.pdb_checks import get_pdbs
from unmoor.model.core.pod import Pod
from unmoor.model.state.observations import Problem, ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import Create, Delete, Patch


def observation_key(effect: Patch | Delete | Create) -> tuple[QueryKind, str]:
    """The key under which the view records a rejected write."""
    if isinstance(effect, Create):
        return QueryKind.CREATION, effect.owner.uid if effect.owner is not None else ""
    return QueryKind.WRITE, effect.ref.uid


def eviction_error(view: View, pod: Pod | None) -> Problem | None:
    """The error of evicting the pod now, or None if it is allowed."""
    if pod is None:
        return Problem(ProblemKind.NOT_FOUND)
    pdbs = get_pdbs(view, pod)
    if len(pdbs) > 1:
        return Problem(ProblemKind.FAILED, "more than one budget", code=500)
    if any(pdb.status.disruptions_allowed <= 0 for pdb in pdbs):
        return Problem(ProblemKind.TOO_MANY_REQUESTS, "would violate the budget", code=429)
    return None
