"""Does a command respect ``minValues``, ``limits.nodes`` and a node group's minimum size?

Only Provisioners that were converted for a plan have these (docs/input.md). Nodes are counted as
they are after the command, as for any other limit.

Must not: look for another placement.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from unmoor.engine import node_classes
from unmoor.engine.plan import NewMachine
from unmoor.engine.sites import OFFERING_KEYS, label_values
from unmoor.model import names
from unmoor.model.instance import InstanceType
from unmoor.model.requirement import integer
from unmoor.model.wording import counted
from unmoor.policy.command import Candidate
from unmoor.policy.look import Look


class Breach(NamedTuple):
    """A bound that would be broken: its pool, the annotation that holds it, and how."""

    pool: str
    bound: str
    message: str

    @property
    def evidence(self) -> dict[str, str]:
        """Pool and bound, for a verdict."""
        return {"pool": self.pool, "bound": self.bound}


def values_of(types: Iterable[InstanceType], key: str) -> set[str]:
    """Return the values that a label has among the available offerings of these types."""
    if key == names.INSTANCE_TYPE:
        return {one.name for one in types}
    if key not in OFFERING_KEYS:
        return {one.labels[key] for one in types if key in one.labels}
    offered = (each for one in types for each in one.offerings if each.is_available)
    return set(label_values(key, offered))


def why_not_launched(
    look: Look, nodes: Sequence[Candidate], machines: Sequence[NewMachine]
) -> Breach | None:
    """Say why these machines may not replace these nodes, None when they may."""
    for machine in machines:
        pool = machine.provisioner
        most = integer(_annotation(look, pool, names.MAX_NODES))
        if most is not None and (size := _size_after(look, pool, nodes, machines)) > most:
            message = f"NodePool {pool} would have {counted(size, 'node')}; limits.nodes is {most}"
            return Breach(pool, names.MAX_NODES, message)
        for pair in _annotation(look, pool, names.MIN_VALUES).split(","):
            key, _, text = pair.partition("=")
            if least := integer(text):
                known = node_classes.resolve_for_pool(look.view, pool)
                types = [known[name] for name in machine.instance_types]
                if (number := len(values_of(types, key))) < least:
                    message = (
                        f"a replacement would have {counted(number, 'value')} of {key} to choose "
                        f"from; minValues of NodePool {pool} is {least}"
                    )
                    return Breach(pool, names.MIN_VALUES, message)
    return None


def why_not_shrunk(
    look: Look, nodes: Sequence[Candidate], machines: Sequence[NewMachine]
) -> Breach | None:
    """Say which node group would shrink below its minimum size, None for none."""
    going = Counter(one.provisioner.name for one in nodes)
    for pool in going - Counter(one.provisioner for one in machines):
        least = integer(_annotation(look, pool, names.MIN_NODES))
        if least and (size := _size_after(look, pool, nodes, machines)) < least:
            said = f"node group {pool} would have {counted(size, 'node')}; its minimum is {least}"
            return Breach(pool, names.MIN_NODES, said)
    return None


def _annotation(look: Look, pool: str, key: str) -> str:
    owner = look.view.provisioner(pool)
    return owner.metadata.annotations.get(key, "") if owner and owner.converted_from else ""


def _size_after(
    look: Look, pool: str, nodes: Sequence[Candidate], machines: Sequence[NewMachine]
) -> int:
    gone = {*look.gone, *(one.node.name for one in nodes)}
    size = sum(one.provisioner == pool for one in machines)
    for machine in look.view.machines_launched_by(pool):
        its = look.view.nodes_of(machine.provider_id)
        is_going = any(one.is_deleting or one.disruption or one.name in gone for one in its)
        size += not (machine.is_deleting or is_going)
    return size
