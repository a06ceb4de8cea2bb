"""Finds the pods that clients can reach only while their node is in its load balancers.

With ``externalTrafficPolicy: Local``, no other node forwards traffic to them.
"""

from __future__ import annotations

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View

MAX_IN_FLIGHT_S = 30.0
"""By then, the view shows whether the patch that excludes a node has succeeded."""


def is_local_target(view: View, pod: Pod) -> bool:
    services = view.local_services_in(pod.namespace)
    return any(s.spec.selector.items() <= pod.metadata.labels.items() for s in services)


def is_excluded(node: Node) -> bool:
    has_label = names.EXCLUDE_FROM_LOAD_BALANCERS in node.metadata.labels
    return has_label or node.has_taint(names.TO_BE_DELETED)


def is_being_excluded(view: View, node: Node, moment: Moment) -> bool:
    sent = view.observation(QueryKind.EXCLUSION_IN_FLIGHT, node.uid) if node.disruption else None
    return sent is not None and moment.mono < sent.at.after(MAX_IN_FLIGHT_S)
