"""Records zone outages on surviving nodes, since the failed ones may soon be deleted.

unmoor may patch nodes in every installation that acts, and dumps include them. The record moves to
other nodes when those that carry it leave.
"""

from collections.abc import Iterator, Mapping

from unmoor.model.kinds import NODES
from unmoor.model.moment import Moment
from unmoor.model.names import ZONE_OUTAGES
from unmoor.model.state import ownership
from unmoor.model.state.snapshot import View
from unmoor.policy.health import zone_outage
from unmoor.steps.effects import Patch, patch_metadata

COPIES = 2


def update(
    view: View, outages: Mapping[str, zone_outage.Outage], moment: Moment
) -> Iterator[Patch]:
    if view.identity.is_observing:
        return
    text = zone_outage.build_record(view, outages, moment)
    carriers = {n.name for n in view.all(NODES).values() if ZONE_OUTAGES in n.metadata.annotations}
    if not (text or carriers):
        return
    managed = [node for node in view.sorted(NODES) if ownership.is_managed_node(view, node)]
    staying = [n.name for n in managed if n.is_ready and not (n.is_deleting or n.disruption)]
    carriers.update(sorted(staying, key=lambda name: name not in carriers)[:COPIES])
    for node in managed:
        if node.name in carriers and node.metadata.annotations.get(ZONE_OUTAGES, "") != text:
            annotations = {ZONE_OUTAGES: text or None}
            yield patch_metadata(node, annotations=annotations, cause="recording zone outages")
