"""Verifies that an anonymized dump yields the same plan as the original cluster.

It compares actions, nodes, pods and savings, not messages.

An empty plan would prove nothing. The plans are then compared with consolidation on, and if they
are still empty, with all nodes expired.
"""

from collections.abc import Callable, Iterator
from itertools import zip_longest
from typing import NamedTuple

from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.errors import Failure
from unmoor.model import kinds
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter import node_pool
from unmoor.snapshot import loader as snapshot_loader
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.sources import documents
from unmoor.snapshot.types import ClusterSnapshot, Inventory


class VerificationResult(NamedTuple):
    """The number of commands that matched, and the plan variant that they belong to."""

    commands: int
    plan: str

    def __str__(self) -> str:
        if not self.commands:
            return "no node can be removed, so only object counts were compared"
        compared = pluralize(self.commands, "command")
        return f"{self.plan} is unchanged by anonymization ({compared} compared)"


def load_dump(
    text: bytes, prices: PriceSource, cluster_name: str, progress: Callable[[str], None]
) -> ClusterSnapshot:
    """Read the text of a dump as ``--from`` would."""
    inventory = Inventory(progress=progress)
    with snapshot_loader.without_gc():
        documents.read_documents(text, "the dump", inventory)
        return snapshot_loader.assemble(inventory, prices, cluster_name)


def compare_plans(
    original: ClusterSnapshot,
    anonymized: ClusterSnapshot,
    rename: Callable[[str], str],
    steps: int | None = None,
    progress: Callable[[str], None] = lambda _: None,
) -> VerificationResult:
    """Compare up to ``steps`` commands. Raises Failure at the first difference.

    ``rename`` maps a name in ``original`` to its pseudonym in ``anonymized``.
    """
    if _count_objects(original) != _count_objects(anonymized):
        raise _mismatch_error("the number of objects")
    if original.types != anonymized.types:
        raise _mismatch_error("the instance type data")
    count = 0
    for variant, edit in _PLAN_VARIANTS.items():
        pairs = zip_longest(
            _comparable_commands(original, rename, steps, edit),
            _comparable_commands(anonymized, str, steps, edit),
        )
        for count, (expected, actual) in enumerate(pairs, start=1):
            progress(f"comparing {variant}: command {count}")
            if expected != actual:
                raise _mismatch_error(f"command {count} of {variant}")
        if count:
            return VerificationResult(count, variant)
    return VerificationResult(0, "")


def _enable_consolidation(projection: Projection) -> None:
    for pool in projection.sorted(kinds.NODE_POOLS):
        projection.put(node_pool.without_budgets(node_pool.with_consolidation(pool)))


def _expire_all_nodes(projection: Projection) -> None:
    for pool in projection.sorted(kinds.NODE_POOLS):
        expired = node_pool.with_claim_spec(pool, expire_after="1s")
        projection.put(node_pool.without_budgets(expired))
    projection.advance_time(2)


_PLAN_VARIANTS: dict[str, Callable[[Projection], None]] = {
    "the plan": lambda _: None,
    "the plan with consolidation on": _enable_consolidation,
    "the plan with all nodes expired": _expire_all_nodes,
}
"""Two empty plans prove nothing, so these are tried in order until one has a command."""


def _mismatch_error(subject: str) -> Failure:
    return Failure(
        f"{subject} differs after anonymization, so nothing was written: please report this; "
        "--verify-steps 0 writes the dump anyway"
    )


def _count_objects(snapshot: ClusterSnapshot) -> list[int]:
    return [len(snapshot.store.all(kind)) for kind in kinds.KINDS.values()]


def _comparable_commands(
    snapshot: ClusterSnapshot,
    rename: Callable[[str], str],
    steps: int | None,
    edit: Callable[[Projection], None],
) -> Iterator[object]:
    projection = Projection(snapshot.store.freeze(), snapshot.moment)
    edit(projection)

    def rename_node(name: str) -> str:
        return name if name in projection.launched else rename(name)

    for command in Planner(projection, PlanScope(steps=steps)):
        yield (
            command.method,
            sorted(map(rename_node, command.nodes)),
            [(r.instance_types, r.zone, r.capacity_type) for r in command.replacements],
            {tuple(map(rename, m.pod.split("/", 1))): rename_node(m.to) for m in command.moves},
            command.saving_per_hour,
        )
