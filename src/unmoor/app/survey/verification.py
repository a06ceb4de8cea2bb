"""Does an anonymised dump plan as the cluster does? It is read back, and both are planned.

Must not: compare wording; only what is done, to which nodes and pods, and what it saves.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import zip_longest

from unmoor.app.cli.command import Failure
from unmoor.app.survey import assembly, documents
from unmoor.app.survey.inventory import Inventory
from unmoor.app.survey.offerings import Prices
from unmoor.app.survey.result import Survey
from unmoor.lifecycle.planning.projection import Projection
from unmoor.lifecycle.planning.sequence import Scope, Sequence
from unmoor.model import kinds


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
) -> int:
    """Return how many commands were compared, ``steps`` at most. Raises Failure at a difference.

    ``rename``: from a name in ``original`` to that in ``copy``.
    """
    if _census(original) != _census(copy):
        raise _differs("the number of objects")
    count = 0
    pairs = zip_longest(_commands(original, rename, steps), _commands(copy, str, steps))
    for count, (ours, theirs) in enumerate(pairs, start=1):
        progress(f"comparing plans: command {count}")
        if ours != theirs:
            raise _differs(f"command {count} of the plan")
    return count


def _differs(what: str) -> Failure:
    return Failure(
        f"{what} differs under pseudonyms, so nothing was written: please report this; "
        "--verify-steps 0 writes the dump anyway"
    )


def _census(survey: Survey) -> list[int]:
    return [len(survey.store.all(kind)) for kind in kinds.KINDS.values()]


def _commands(survey: Survey, rename: Callable[[str], str], steps: int | None) -> Iterator[object]:
    world = Projection(survey.store.freeze(), survey.moment)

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
