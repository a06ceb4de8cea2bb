"""``--set`` in a NodePool's own fields: the NodePool is edited, and converted again.

Must not: map a field itself (``karpenter``).
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from copy import copy

from unmoor.app.survey import karpenter, v1
from unmoor.app.survey.result import Survey
from unmoor.lifecycle import disruption_conditions
from unmoor.lifecycle.explaining.vocabulary import translated
from unmoor.lifecycle.planning import what_if
from unmoor.lifecycle.planning.projection import Projection
from unmoor.model import provisioner

_V1ALPHA5_ONLY = {*provisioner.ProvisionerSpec.__struct_encode_fields__} - {"limits", "weight"}
_NOT_V1 = re.compile(rf"metadata\.|spec\.(limits\.resources|{'|'.join(sorted(_V1ALPHA5_ONLY))})\b")


def set_fields(world: Projection, survey: Survey, texts: Iterable[str]) -> None:
    """As ``what_if.set_fields``, and ``nodepool/NAME.spec...`` by the fields of v1, those first.

    Raises WhatIfError, also for a value that a plan could not obey.
    """
    read = survey.unconverted.sorted(v1.NODE_POOLS) if survey.unconverted else []
    pools, others = {one.name: one for one in read}, []
    for text in texts:
        said = what_if.EDIT.fullmatch(text)
        if said and text.lower().startswith("nodepool/") and not _NOT_V1.match(said["path"]):
            given = said["object"].partition("/")[2].removesuffix(".nodepool")
            name = what_if.one_of("nodepool", given, pools)
            pools[name] = what_if.with_field(
                pools[name], said["path"], said["value"], f"nodepool/{name}"
            )
        else:
            others.append(text)
    for old in (one for one in read if one != pools[one.name]):
        _, known = _converted(survey, old)
        made, problems = _converted(survey, pools[old.name])
        if new := [one for one in problems if one not in known]:
            raise what_if.WhatIfError(translated(world, new[0]))
        world.put(made)
        world.stamp()
        world.mark(disruption_conditions.PARTS)
    what_if.set_fields(world, others)


def _converted(survey: Survey, pool: v1.NodePool) -> tuple[provisioner.Provisioner, list[str]]:
    """The Provisioner, and all that is wrong with it or was not carried over."""
    assert survey.unconverted is not None
    found = copy(survey.unconverted)
    found.left_out = []
    made = karpenter.provisioner_of(found, pool, survey.types)
    reported = (f"{one.object}: {one.problem}" for one in found.left_out)
    return made, [*reported, *map(str, provisioner.validate(made))]
