"""Keeps disruption out of a zone during a zonal shift of AWS Application Recovery Controller.

The zone is impaired or is being tested as if it were, and its instances may not be terminated. EKS
marks its nodes with a taint, which is all that unmoor sees of a shift.
"""

from collections.abc import Iterator

from unmoor.model import names
from unmoor.model.disruption import Disruption
from unmoor.model.kinds import NODES
from unmoor.model.state.snapshot import View
from unmoor.policy.health.zone_outage import find_replacement_zones
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Ends, Hold, Reason


def check(_: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    if candidate.node.has_taint(names.ZONAL_SHIFT):
        cause = f"it has the taint {names.ZONAL_SHIFT}"
        remedy = "wait for the zonal shift to end, or cancel it"
        yield Hold(Reason.ZONAL_SHIFT, cause, remedy, Ends.WITH_CAUSE)


def find_shifted_zones(view: View) -> frozenset[str]:
    tainted = (node for node in view.all(NODES).values() if node.has_taint(names.ZONAL_SHIFT))
    return frozenset(filter(None, (node.metadata.labels.get(names.ZONE) for node in tainted)))


def check_replacements(view: View, command: Disruption) -> str:
    """Return why the command's replacements must be planned again before their launch, or ""."""
    shifted = find_shifted_zones(view) if command.replacements else ()
    for zone in find_replacement_zones(view, command, shifted):
        return f"its replacement could be launched in {zone}, which is in a zonal shift"
    return ""
