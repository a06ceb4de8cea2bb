"""The handover of a NodePool's voluntary disruption from Karpenter to unmoor.

It has two halves: one added budget of zero, which stops Karpenter, and an annotation, which tells
unmoor to ignore that one budget. A pool that lacks either half is not handed over, and then every
budget counts as the user's.

A user may have a budget that is identical to unmoor's. The annotation records how many there were,
so that none is mistaken for unmoor's after a user has reverted the list of budgets.

A new handover can also mark the pool so that its Deployments surge by default. The mark is an
annotation of its own, so users can change it. Two narrower marks, which releases 0.6.0 and 0.7.0
set instead, control single replicas and PDBs. Decisions see only ``DefaultSurges``.

``adopt``, ``release`` and ``uninstall`` take a budget of zero for the user's own if it is the
pool's first, or if the user wrote it without ``reasons``.
"""

from collections.abc import Mapping, Sequence
from math import inf
from typing import Annotated, Literal, NamedTuple

import msgspec

from unmoor.model import gitops, names, spelling
from unmoor.model.core.meta import JSON

Half = Literal["annotation", "budget"]

ZERO_BUDGET: JSON = {"nodes": "0", "reasons": ["Underutilized", "Empty", "Drifted"]}
"""It names its reasons, so that it does not cover any that Karpenter adds later.

Their order tells it from a user's budget of zero that has received ``DEFAULT_REASONS``.
"""
DEFAULT_REASONS = ("Empty", "Drifted", "Underutilized")
"""Since Karpenter 1.16, the API server writes these into every budget without reasons."""
DEFAULT_BUDGET: JSON = {"nodes": "10%"}
DEFAULT_DISRUPTION: JSON = {"consolidateAfter": "0s"}
MAX_BUDGETS = 50
AUTO_MODE_POOLS = ("system", "general-purpose")


SURGE_MARKS = (names.SURGE_BY_DEFAULT, names.SURGE_SINGLE_REPLICAS, names.SURGE_PASSES_PDBS)


class DefaultSurges(NamedTuple):
    """The surges of Deployments that have not asked for one.

    They apply to Deployments of up to ``max_replicas``, and may get a pod past its PDB.
    """

    max_replicas: float = inf
    passes_pdbs: bool = True

    @property
    def is_on(self) -> bool:
        return self.max_replicas > 0


ALL_SURGES = DefaultSurges()
NO_SURGES = DefaultSurges(max_replicas=0, passes_pdbs=False)


class _Record(
    msgspec.Struct, frozen=True, rename="camel", omit_defaults=True, forbid_unknown_fields=True
):
    """The pool before the handover. The annotation holds it as JSON, or "true" for the defaults."""

    identical_budgets: Annotated[int, msgspec.Meta(ge=0)] = 0
    absent_field: Literal["", "disruption", "budgets"] = ""


def is_handed_over(annotations: Mapping[str, str], budgets: Sequence[object]) -> bool:
    """Return whether both halves of the handover are in place."""
    return _find_added_budget(annotations, budgets) is not None


def find_missing_half(annotations: Mapping[str, str], budgets: Sequence[object]) -> Half | None:
    """Return the half that a partly reverted handover lacks, or None if there are both or neither.

    Without the annotation, a user's own budget cannot be told from an identical one of unmoor's.
    """
    if _read_record(annotations) is None:
        if _find_zero_budgets(budgets):
            return "annotation"
        return "budget" if names.ADOPTED in annotations else None
    return None if is_handed_over(annotations, budgets) else "budget"


def user_budgets[B](annotations: Mapping[str, str], budgets: Sequence[B]) -> tuple[B, ...]:
    """Return the budgets that apply to unmoor, which are all but the one that it added."""
    added = _find_added_budget(annotations, budgets)
    return tuple(budget for index, budget in enumerate(budgets) if index != added)


def get_budgets(pool: JSON) -> list[JSON]:
    """Return the budgets of a NodePool, or Karpenter's default if the field is absent."""
    budgets: list[JSON] | None = (_get_disruption(pool) or {}).get("budgets")
    return [DEFAULT_BUDGET] if budgets is None else budgets


def get_annotations(pool: JSON) -> Mapping[str, str]:
    return pool["metadata"].get("annotations") or {}


def is_adopted(pool: JSON) -> bool:
    return is_handed_over(get_annotations(pool), get_budgets(pool))


def lacks_annotation(pool: JSON) -> bool:
    """Return whether a handover seems to have left its budget behind. Only the user can know.

    A handover appends its budget to the pool's own or to Karpenter's default. So without any trace
    of the annotation, the first budget counts as the user's.
    """
    annotations, budgets = get_annotations(pool), get_budgets(pool)
    half = find_missing_half(annotations, budgets if names.ADOPTED in annotations else budgets[1:])
    return half == "annotation" and not why_unsupported(pool)


def describe_missing_annotation(ref: str) -> tuple[str, str]:
    """Return the cause and the remedy for a pool that has only the budget of a handover."""
    cause = (
        f"it has unmoor's budget of 0 without a valid annotation {names.ADOPTED}, so neither "
        "Karpenter nor unmoor disrupts it"
    )
    remedy = (
        f"run `kubectl annotate --overwrite {ref} {names.ADOPTED}=true`, or remove the budget, "
        "also in Git; if the budget is your own, remove its reasons"
    )
    return cause, remedy


def why_unsupported(pool: JSON) -> str:
    """Return why this kind of NodePool can never be handed over, or ""."""
    spec = pool.get("spec", {})
    if (replicas := spec.get("replicas")) is not None:
        return f"spec.replicas is {replicas}, so Karpenter keeps this static pool at its size"
    group = spec.get("template", {}).get("spec", {}).get("nodeClassRef", {}).get("group")
    if group == names.AUTO_MODE_GROUP and pool["metadata"]["name"] in AUTO_MODE_POOLS:
        return "it is a built-in pool of EKS Auto Mode, which cannot be edited"
    return ""


def would_mark(annotations: Mapping[str, str]) -> bool:
    """Return whether an adoption turns surges on. One that only repairs a handover does not."""
    return bool(get_new_marks(annotations))


def list_marks(annotations: Mapping[str, str]) -> list[str]:
    return [mark for mark in SURGE_MARKS if spelling.get_word(annotations, mark) == names.TRUE]


def read_default_surges(annotations: Mapping[str, str]) -> DefaultSurges:
    """Convert the pool's marks. Each narrower one that is missing has the general mark's value.

    Releases 0.6.0 and 0.7.0 set only the narrower marks, and surged only single replicas.
    """
    general = spelling.get_word(annotations, names.SURGE_BY_DEFAULT)

    def is_true(mark: str) -> bool:
        value = spelling.get_word(annotations, mark) if mark in annotations else general
        return value == names.TRUE

    if general == names.FALSE or not is_true(names.SURGE_SINGLE_REPLICAS):
        return NO_SURGES
    return DefaultSurges(inf if general == names.TRUE else 1, is_true(names.SURGE_PASSES_PDBS))


def is_marked(annotations: Mapping[str, str]) -> bool:
    """Return whether any Deployment surges by default in the pool."""
    return read_default_surges(annotations).is_on


def get_new_marks(annotations: Mapping[str, str]) -> dict[str, str]:
    """Return the marks that an adoption with surges adds. A repair of a handover adds none."""
    is_declined = names.SURGE_SINGLE_REPLICAS in annotations and not is_marked(annotations)
    if names.ADOPTED in annotations or names.SURGE_BY_DEFAULT in annotations or is_declined:
        return {}
    return {names.SURGE_BY_DEFAULT: names.TRUE}


def get_mark_changes(annotations: Mapping[str, str], *, surge: bool) -> dict[str, str | None]:
    """Return the annotations that add or remove the marks. A user's "false" always stays."""
    if surge:
        return {**get_new_marks(annotations)}
    return dict.fromkeys(list_marks(annotations))


def adopt_patch(pool: JSON, *, surge: bool = True) -> JSON | None:
    """Return the merge patch that hands the NodePool over, or None if it is handed over.

    The patch replaces the whole list of budgets, so send it with the pool's resourceVersion.
    """
    budgets, disruption = get_budgets(pool), _get_disruption(pool)
    if is_handed_over(get_annotations(pool), budgets):
        return None
    record, changes = _Record(budgets.count(ZERO_BUDGET)), {"budgets": [*budgets, ZERO_BUDGET]}
    if disruption is None:
        record, changes = _Record(absent_field="disruption"), DEFAULT_DISRUPTION | changes
    elif disruption.get("budgets") is None:
        record = _Record(absent_field="budgets")
    value = names.TRUE if record == _Record() else msgspec.json.encode(record).decode()
    marks = get_mark_changes(get_annotations(pool), surge=surge)
    annotations: JSON = {names.ADOPTED: value, **marks}
    return {"metadata": {"annotations": annotations}, "spec": {"disruption": changes}}


def release_patch(pool: JSON) -> JSON | None:
    """Return the merge patch that undoes ``adopt_patch``, or None if there is nothing to undo.

    Changes that the user has made to the budgets since the handover are kept.
    """
    annotations, budgets = get_annotations(pool), get_budgets(pool)
    if names.ADOPTED not in annotations:
        return None
    removed: JSON = {names.ADOPTED: None, **get_mark_changes(annotations, surge=False)}
    patch: JSON = {"metadata": {"annotations": removed}}
    record = _read_record(annotations)
    if record is None or not is_handed_over(annotations, budgets):
        return patch
    kept = list(user_budgets(annotations, budgets))
    is_default = kept in ([DEFAULT_BUDGET], [DEFAULT_BUDGET | {"reasons": list(DEFAULT_REASONS)}])
    if not record.absent_field or not is_default:
        return patch | {"spec": {"disruption": {"budgets": kept}}}
    has_defaults = _get_disruption(pool) == DEFAULT_DISRUPTION | {"budgets": budgets}
    is_removed = record.absent_field == "disruption" and has_defaults
    return patch | {"spec": {"disruption": None if is_removed else {"budgets": None}}}


def describe_release_risk(pool: JSON) -> str:
    """Return a warning if the pool's source may hand it over again after a release, or ""."""
    metadata = pool["metadata"]
    tool = gitops.find_tool(metadata)
    if gitops.is_annotation_applied(metadata, names.ADOPTED):
        cause = f"the handover is in the manifest that {tool or 'kubectl'} applies"
    elif tool and names.ADOPTED in get_annotations(pool):
        cause = f"{tool} manages the pool, and the handover may be in its source"
    else:
        return ""
    return (
        f"{cause}: remove the annotation {names.ADOPTED} and unmoor's budget of 0 there too, or "
        "the next sync stops Karpenter again"
    )


def _get_disruption(pool: JSON) -> JSON | None:
    disruption: JSON | None = pool.get("spec", {}).get("disruption")
    return disruption


def _read_record(annotations: Mapping[str, str]) -> _Record | None:
    text = annotations.get(names.ADOPTED, "")
    try:
        is_plain = text.strip().lower() == names.TRUE
        return _Record() if is_plain else msgspec.json.decode(text, type=_Record)
    except msgspec.MsgspecError, UnicodeError:
        return None


def _find_added_budget(annotations: Mapping[str, str], budgets: Sequence[object]) -> int | None:
    """Return the index of the budget that unmoor added, or None if the pool is not handed over."""
    if names.ADOPTED not in annotations or (record := _read_record(annotations)) is None:
        return None
    matches = _find_zero_budgets(budgets)
    return matches[-1] if len(matches) > record.identical_budgets else None


def _find_zero_budgets(budgets: Sequence[object]) -> list[int]:
    return [
        index
        for index, budget in enumerate(msgspec.json.decode(msgspec.json.encode(budgets)))
        if {field: value for field, value in budget.items() if value is not None} == ZERO_BUDGET
    ]
