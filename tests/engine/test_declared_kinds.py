"""The engine reads exactly the kinds that it declares.

Result caching and the simulator's invariants rely on these lists.
"""

from collections.abc import Iterator, Mapping
from random import Random
from typing import Any

from tests.support.builders import node, node_claim, node_pool, pod
from tests.support.engine.objects import daemon_set
from tests.support.engine.random_states import ByteChooser, random_pods, random_state
from unmoor.engine import solver
from unmoor.engine.cluster_state import VIEW_KINDS, is_view_unchanged
from unmoor.engine.pods import mounts
from unmoor.engine.scheduling import reference
from unmoor.engine.snapshot.builder import STATE_KINDS, ClusterStateBuilder
from unmoor.model import names
from unmoor.model.core.meta import with_meta
from unmoor.model.state.snapshot import INDEXES, View

STATE_COUNT = 40


class RecordingMapping(Mapping[str, Any]):
    """Records which keys are read."""

    def __init__(self, tables: Mapping[str, Any]) -> None:
        self.seen: set[str] = set()
        self._tables = tables

    def __getitem__(self, name: str) -> Any:
        self.seen.add(name)
        return self._tables[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._tables)

    def __len__(self) -> int:
        return len(self._tables)


def record_reads(view: View) -> tuple[RecordingMapping, RecordingMapping]:
    """Objects by kind, and indexes by name."""
    objects, indexes = RecordingMapping(view._objects), RecordingMapping(view._indexes)
    view._objects = objects  # type: ignore[assignment]
    view._indexes = indexes  # type: ignore[assignment]
    return objects, indexes


def kinds_seen(parts: tuple[RecordingMapping, RecordingMapping]) -> set[str]:
    objects, indexes = parts
    return objects.seen | {index.kind for index in INDEXES if index.name in indexes.seen}


def test_simulation_reads_only_view_kinds() -> None:
    seen: set[str] = set()
    for seed in range(STATE_COUNT):
        rng = ByteChooser(Random(seed).randbytes(400))
        state, pods = random_state(rng), random_pods(rng)
        _ = state.view.label_aliases  # The view keeps them, and the cache compares them.
        mounts.get_sizes(state.view)  # The same goes for these.
        parts = record_reads(state.view)
        plans = (reference.solve(state, pods), solver.solve(state, pods))
        assert dict(plans[0].unschedulable) == dict(plans[1].unschedulable)
        seen |= kinds_seen(parts)

    assert seen == set(VIEW_KINDS)


def test_a_new_label_alias_invalidates_cached_results() -> None:
    labels = {names.ZONE: "a", "topology.disk.csi.azure.com/zone": "a"}
    before, after = (
        View.from_objects(node("a")),
        View.from_objects(with_meta(node("a"), labels=labels)),
    )

    assert is_view_unchanged(View.from_objects(node("a")), before.freeze())
    assert not is_view_unchanged(after, before.freeze())


def test_builder_reads_only_state_kinds() -> None:
    pool = node_pool()  # Only these have overlays.
    view = View.from_objects(node("a"), node_claim("m-a"), pod(on="a"), daemon_set(), pool)
    parts = record_reads(view)
    ClusterStateBuilder().build(view, ())

    assert kinds_seen(parts) == set(STATE_KINDS)
