"""Does an anonymised dump plan as the cluster does? It is read back, and both are planned.

Must not: compare wording; only what is done, to which nodes and pods, and what it saves.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import zip_longest
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.app.cli.command import Failure
from unmoor.app.survey import assembly, documents
from unmoor.app.survey.inventory import Inventory
from unmoor.app.survey.offerings import Prices
from unmoor.app.survey.result import Survey
from unmoor.lifecycle.planning.projection import Projection
from unmoor.lifecycle.planning.sequence import Scope, Sequence
from unmoor.model import kinds, names
from unmoor.model.provisioner import Consolidation
from unmoor.model.wording import counted


class Proof(NamedTuple):
    """How many commands were equal, and of which plan."""

    commands: int
    plan: str

    def __str__(self) -> str:
        """Say it for a person."""
        if not self.commands:
            return "no node can go, so only the numbers of objects were compared"
        compared = counted(self.commands, "command")
        return f"{self.plan} is the same under pseudonyms ({compared} compared)"


def survey_of(
    text: bytes, prices: Prices, cluster_name: str, progress: Callable[[str], None]
) -> Survey:
    """Read the text of a dump as ``--from`` would."""
    found = Inventory(progress=progress)
    with assembly.without_gc():
        documents.read(text, "the dump", found)
        return assembly.assemble(found, prices, cluster_name)


def compare(
    original: Survey,
    copy: Survey,
    rename: Callable[[str], str],
    steps: int | None = None,
    progress: Callable[[str], None] = lambda _: None,
) -> Proof:
    """Return what was compared, ``steps`` commands at most. Raises Failure at a difference.

    ``rename``: from a name in ``original`` to that in ``copy``.
    """
    if _census(original) != _census(copy):
        raise _differs("the number of objects")
    if original.types != copy.types:
        raise _differs("what is known of the instance types")
    count = 0
    for what, edit in _PLANS.items():
        pairs = zip_longest(
            _commands(original, rename, steps, edit), _commands(copy, str, steps, edit)
        )
        for count, (ours, theirs) in enumerate(pairs, start=1):
            progress(f"comparing {what}: command {count}")
            if ours != theirs:
                raise _differs(f"command {count} of {what}")
        if count:
            return Proof(count, what)
    return Proof(0, "")


def _consolidate(world: Projection) -> None:
    for one in world.sorted(kinds.PROVISIONERS):
        on = replace(
            one.spec, consolidation=Consolidation(enabled=True), ttl_seconds_after_empty=None
        )
        world.annotate(replace(one, spec=on), {names.BUDGETS: None, names.CONSOLIDATE_AFTER: None})


def _expire(world: Projection) -> None:
    for one in world.sorted(kinds.PROVISIONERS):
        expired = replace(one, spec=replace(one.spec, ttl_seconds_until_expired=1))
        world.annotate(expired, {names.BUDGETS: None})
    world.pass_time(2)


_PLANS: dict[str, Callable[[Projection], None]] = {
    "the plan": lambda _: None,
    "the plan with consolidation on": _consolidate,
    "the plan with all nodes expired": _expire,
}
"""Two empty plans prove nothing, so these are tried until one has a command."""


def _differs(what: str) -> Failure:
    return Failure(
        f"{what} differs under pseudonyms, so nothing was written: please report this; "
        "--verify-steps 0 writes the dump anyway"
    )


def _census(survey: Survey) -> list[int]:
    return [len(survey.store.all(kind)) for kind in kinds.KINDS.values()]


def _commands(
    survey: Survey,
    rename: Callable[[str], str],
    steps: int | None,
    edit: Callable[[Projection], None],
) -> Iterator[object]:
    world = Projection(survey.store.freeze(), survey.moment)
    edit(world)

    def place(name: str) -> str:
        return name if name in world.launched else rename(name)

    for command in Sequence(world, Scope(steps=steps)):
        yield (
            command.method,
            sorted(map(place, command.nodes)),
            [(one.instance_types, one.zone, one.capacity_type) for one in command.replacements],
            {tuple(map(rename, one.pod.split("/", 1))): place(one.to) for one in command.moves},
            command.saving_per_hour,
        )
