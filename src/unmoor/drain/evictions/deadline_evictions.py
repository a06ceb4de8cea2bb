"""Adapts the evictions of a command's drain to a rollout's deadline that is being enforced."""

from msgspec.structs import replace

from unmoor.drain.deadlines import rollout_deadline
from unmoor.drain.pdbs import pdb_bypass
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import Evict


def adapt(view: View, pod: Pod, evict: Evict, moment: Moment) -> Evict:
    """Shorten the grace period to the time that is left, and bypass the PDBs that would refuse.

    The table has already checked the pod's floor and its turn.
    """
    node = view.node(pod.node_name)
    if node is None or not rollout_deadline.is_enforced_in_drain(view, node):
        return evict
    if pdb_bypass.is_exempt(view, pod):
        return evict
    grace_s = rollout_deadline.get_allowed_grace_s(view, node, moment)
    return replace(
        evict,
        grace_s=grace_s if grace_s < pod.grace_s else None,
        bypasses_pdbs=pdb_bypass.is_needed(view, pod),
    )
