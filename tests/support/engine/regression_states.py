"""Shrunk states on which the bin packer once disagreed with the reference scheduler.

`make thorough` prints its seed (SEED=... repeats the run) and the failing state. Seeds do not
survive generator changes, so turn the output of ``format_state`` into a function here and add it to
``STATES``.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Any

import msgspec

from tests.support.engine.states import WEB, ZONES, make_state, make_state_node, pod, required, term
from unmoor.engine.cluster_state import ClusterState
from unmoor.model import names
from unmoor.model.core.pod import Pod


def two_signatures_share_an_anti_affinity_term() -> tuple[ClusterState, list[Pod]]:
    anti_affinity = {"podAntiAffinity": required(term(names.HOSTNAME))}
    first = pod("first", labels={"kind": "1"}, node="a", affinity=anti_affinity)
    second = pod("second", labels={"kind": "2"}, node="b", affinity=anti_affinity)
    state = make_state(
        make_state_node("a", ZONES[0], first),
        make_state_node("b", ZONES[1], second),
        make_state_node("c"),
    )
    return state, [pod("new", labels=WEB)]


STATES: dict[str, Callable[[], tuple[ClusterState, list[Pod]]]] = {
    build.__name__.replace("_", " "): build
    for build in (two_signatures_share_an_anti_affinity_term,)
}


def format_state(state: ClusterState, pods: Sequence[Pod]) -> str:
    """Format a random state, without the types and volumes that all states share."""
    return "\n".join(_lines(state, pods))


def _lines(state: ClusterState, pods: Sequence[Pod]) -> Iterator[str]:
    for node in state.nodes:
        yield f"place {_non_default(node)}"
    for template in state.templates:
        types = [kind.name for kind in template.types]
        attrs = {
            **_non_default(template),
            "types": types,
            "requirements": str(template.requirements),
        }
        yield f"template {attrs}"
    for in_flight_node_claim in state.in_flight:
        yield f"started {in_flight_node_claim.name} of {in_flight_node_claim.node_pool}"
    if state.nominations:
        yield f"promised {dict(state.nominations)}"
    for pending in pods:
        yield f"pod {_non_default(pending)}"


def _non_default(value: Any) -> Any:
    """Drop empty and unset fields."""
    match value:
        case msgspec.Struct():
            fields = {name: getattr(value, name) for name in value.__struct_fields__}
            return _non_default(fields)
        case dict():
            result = {key: _non_default(child) for key, child in value.items()}
            return {key: child for key, child in result.items() if child or child is False}
        case list() | tuple():
            return [_non_default(child) for child in value]
        case _:
            return value
