"""``--set`` on a survey; in a NodePool's own fields, the NodePool is edited and converted again.

Must not: map a field itself (``karpenter``).
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from copy import copy

from msgspec.structs import replace

from unmoor.app.survey import adoption, karpenter, node_classes, v1
from unmoor.app.survey.assembly import consolidation_hint
from unmoor.app.survey.result import Survey
from unmoor.lifecycle import disruption_conditions
from unmoor.lifecycle.explaining.vocabulary import translated
from unmoor.lifecycle.planning import what_if
from unmoor.lifecycle.planning.projection import Projection
from unmoor.model import kinds, provisioner
from unmoor.model.base import with_meta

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


def edited(survey: Survey, texts: Collection[str]) -> Survey:
    """Make the edits of ``set_fields`` in the survey's store, with the drift that they cause.

    Return the survey with a note that says so. Raises WhatIfError.
    """
    before = Projection(survey.store, survey.moment)
    after = Projection(before, survey.moment)
    set_fields(after, survey, texts)
    for kind in kinds.KINDS.values():
        for key, one in after.all(kind).items():
            if one != before.all(kind).get(key):
                # A projection takes the nodes of a running command for deleted.
                deleted_at = survey.store.all(kind).get(key, one).metadata.deletion_timestamp
                adoption.put(survey.store, with_meta(one, deletion_timestamp=deleted_at))
    survey.store.configure(after.settings)
    return replace(survey, notes=(f"what if {'; '.join(texts)}", *notes_after(survey, after)))


def notes_after(survey: Survey, world: Projection) -> list[str]:
    """Return the survey's notes without the hints that the edits of ``world`` have followed."""
    pools = world.sorted(kinds.PROVISIONERS)
    followed = {consolidation_hint(one.name) for one in pools if one.is_consolidation_enabled}
    return [one for one in survey.notes if one not in followed]


def _converted(survey: Survey, pool: v1.NodePool) -> tuple[provisioner.Provisioner, list[str]]:
    """The Provisioner, and all that is wrong with it or was not carried over."""
    assert survey.unconverted is not None
    found = copy(survey.unconverted)
    found.left_out = []
    made = karpenter.provisioner_of(found, pool, survey.types)
    made = node_classes.annotate(found, survey.store, made, survey.types)
    reported = (f"{one.object}: {one.problem}" for one in found.left_out)
    return made, [*reported, *map(str, provisioner.validate(made))]
