"""Set algebra on label requirements of NodePools, NodeClaims and pods.

A requirement is a set of values or its complement, with optional integer bounds, plus a flag for
whether the label may be absent. The flag keeps intersections exact: Exists with NotIn [a] still
requires the label, and In [a] with In [b] allows nothing, not even a missing label.

Keys and values are sorted, so equal requirements always print the same.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from functools import lru_cache

import msgspec

from unmoor.model import names
from unmoor.model.core.meta import Struct
from unmoor.model.formatting import join_limited

IN = "In"
NOT_IN = "NotIn"
EXISTS = "Exists"
DOES_NOT_EXIST = "DoesNotExist"
GREATER = "Gt"
LESS = "Lt"
GREATER_OR_EQUAL = "Gte"
LESS_OR_EQUAL = "Lte"
OPERATORS = (IN, NOT_IN, EXISTS, DOES_NOT_EXIST, GREATER, LESS)
"""The operators of ``karpenter.sh/v1alpha5`` and of the Kubernetes API."""
OPERATORS_V1 = (*OPERATORS, GREATER_OR_EQUAL, LESS_OR_EQUAL)
"""The operators of ``karpenter.sh/v1``."""

_INTEGER = re.compile(r"[+-]?[0-9]{1,63}")
_INTEGERS = range(-(2**63), 2**63)


class RequirementError(ValueError):
    """An invalid requirement; the message names key, operator and values."""


class NodeSelectorRequirement(Struct):
    """A requirement in API form (core/v1 NodeSelectorRequirement).

    Decoding accepts any strings. They are validated separately.
    """

    key: str = ""
    operator: str = ""
    values: tuple[str, ...] = ()

    def __str__(self) -> str:
        shows_values = bool(self.values) or self.operator in {IN, NOT_IN}
        values = f" [{join_limited(sorted(self.values))}]" if shows_values else ""
        return f"{self.key} {self.operator}{values}"


def parse_int(text: str) -> int | None:
    if not _INTEGER.fullmatch(text):
        return None
    number = int(text)
    return number if number in _INTEGERS else None


class Requirement(msgspec.Struct, frozen=True, gc=False):
    """The values that the label ``key`` may have.

    With ``is_complement``, ``values`` are excluded and everything else within the exclusive integer
    bounds is allowed. Otherwise ``values`` are the allowed ones. Build instances with
    :meth:`parse`, :func:`unconstrained` and :meth:`intersection`, which keep a normal form in which
    equal sets compare equal.
    """

    key: str
    is_complement: bool
    values: frozenset[str] = frozenset()
    greater_than: int | None = None
    less_than: int | None = None
    may_be_absent: bool = False

    @classmethod
    def parse(cls, key: str, operator: str, values: Iterable[str] = ()) -> Requirement:
        """Build a requirement from its API form, normalizing the key.

        Raises RequirementError for an unknown operator, an In without values, or a bound that is
        not exactly one integer.
        """
        key, value_set = names.normalize_label(key), frozenset(values)
        match operator:
            case "In" if value_set:
                return cls(key, is_complement=False, values=value_set)
            case "NotIn":
                return cls(key, is_complement=True, values=value_set, may_be_absent=True)
            case "Exists":
                return cls(key, is_complement=True)
            case "DoesNotExist":
                return cls(key, is_complement=False, may_be_absent=True)
            case "Gt" | "Lt" | "Gte" | "Lte":
                return _from_bound(key, operator, value_set)
            case "In":
                raise RequirementError(f"{key} In []: specify at least one value")
            case _:
                raise RequirementError(
                    f"invalid operator {operator!r} on {key}: use one of {', '.join(OPERATORS_V1)}"
                )

    @property
    def operator(self) -> str:
        """The closest API operator, ignoring the bounds."""
        if self.is_complement:
            return NOT_IN if self.values else EXISTS
        return IN if self.values else DOES_NOT_EXIST

    @property
    def is_unsatisfiable(self) -> bool:
        return not self.is_complement and not self.values and not self.may_be_absent

    @property
    def only_value(self) -> str | None:
        """The one value that is allowed, None when there are more or none."""
        if self.is_complement or len(self.values) != 1:
            return None
        return next(iter(self.values))

    def allows(self, value: str | None) -> bool:
        """Return whether this label value satisfies the requirement. None is an absent label."""
        if value is None:
            return self.may_be_absent
        if not self.is_complement:
            return value in self.values
        return value not in self.values and self._is_within_bounds(value)

    def _is_within_bounds(self, value: str) -> bool:
        if self.greater_than is None and self.less_than is None:
            return True
        number = parse_int(value)
        if number is None:
            return False
        return (self.greater_than is None or number > self.greater_than) and (
            self.less_than is None or number < self.less_than
        )

    def intersection(self, other: Requirement) -> Requirement:
        assert self.key == other.key, f"intersection of {self.key} and {other.key}"
        absent_ok = self.may_be_absent and other.may_be_absent
        if not self.is_complement or not other.is_complement:
            allowed = self.values if not self.is_complement else other.values
            both = frozenset(v for v in allowed if self.allows(v) and other.allows(v))
            return Requirement(self.key, is_complement=False, values=both, may_be_absent=absent_ok)
        greater_than = _tighter_bound(max, self.greater_than, other.greater_than)
        less_than = _tighter_bound(min, self.less_than, other.less_than)
        if greater_than is not None and less_than is not None and less_than - greater_than <= 1:
            return Requirement(self.key, is_complement=False, may_be_absent=absent_ok)
        merged = Requirement(
            self.key,
            is_complement=True,
            greater_than=greater_than,
            less_than=less_than,
            may_be_absent=absent_ok,
        )
        # Drop excluded values outside the bounds, so that equal sets compare equal.
        excluded = frozenset(v for v in self.values | other.values if merged.allows(v))
        return msgspec.structs.replace(merged, values=excluded)

    def has_intersection(self, other: Requirement) -> bool:
        return not self.intersection(other).is_unsatisfiable

    def to_api(self) -> tuple[NodeSelectorRequirement, ...]:
        """Convert to one or more API requirements whose conjunction is equivalent."""
        if not self.is_complement and self.values:
            return (self._api_requirement(IN, *sorted(self.values)),)
        parts = [] if self.is_complement else [self._api_requirement(DOES_NOT_EXIST)]
        if self.values:
            parts.append(self._api_requirement(NOT_IN, *sorted(self.values)))
        if self.greater_than is not None:
            parts.append(self._api_requirement(GREATER, str(self.greater_than)))
        if self.less_than is not None:
            parts.append(self._api_requirement(LESS, str(self.less_than)))
        has_bounds = self.greater_than is not None or self.less_than is not None
        if not self.may_be_absent and not has_bounds:
            parts.append(self._api_requirement(EXISTS))
        return tuple(parts)

    def _api_requirement(self, operator: str, *values: str) -> NodeSelectorRequirement:
        return NodeSelectorRequirement(key=self.key, operator=operator, values=values)

    def __str__(self) -> str:
        if self.is_unsatisfiable:
            return f"{self.key} allows no value"
        if self == unconstrained(self.key):
            return f"{self.key} is unconstrained"
        parts = []
        if self.greater_than is not None:
            parts.append(f"> {self.greater_than}")
        if self.less_than is not None:
            parts.append(f"< {self.less_than}")
        if self.values:
            parts.append(f"{self.operator} [{join_limited(sorted(self.values))}]")
        return f"{self.key} {' and '.join(parts) or self.operator}"


def unconstrained(key: str) -> Requirement:
    return Requirement(names.normalize_label(key), is_complement=True, may_be_absent=True)


def _from_bound(key: str, operator: str, values: frozenset[str]) -> Requirement:
    bound = parse_int(next(iter(values))) if len(values) == 1 else None
    if bound is None:
        listed = join_limited(sorted(values))
        raise RequirementError(f"{key} {operator} [{listed}]: specify exactly one integer")
    match operator:
        case "Gt":
            return Requirement(key, is_complement=True, greater_than=bound)
        case "Gte":
            return Requirement(key, is_complement=True, greater_than=bound - 1)
        case "Lt":
            return Requirement(key, is_complement=True, less_than=bound)
        case _:
            return Requirement(key, is_complement=True, less_than=bound + 1)


def _tighter_bound(pick: Callable[[list[int]], int], a: int | None, b: int | None) -> int | None:
    bounds = [bound for bound in (a, b) if bound is not None]
    return pick(bounds) if bounds else None


UNDEFINED_LABEL_HINT = "define it in the labels or requirements of a Provisioner or NodePool"


class RequirementConflict(msgspec.Struct, frozen=True):
    """A label on which the required and the offered values do not intersect.

    ``offered`` is None when the offering side does not define the label; ``known_keys`` are then
    the labels that it does define.
    """

    required: Requirement
    offered: Requirement | None = None
    known_keys: frozenset[str] = frozenset()

    @property
    def key(self) -> str:
        return self.required.key

    @property
    def hint(self) -> str:
        """The defined label that the key is probably a typo of, "" if none is close.

        Computed lazily, since a search produces many conflicts and reports few.
        """
        return _suggest_key(self.key, self.known_keys)

    def __str__(self) -> str:
        if self.offered is None:
            hint = self.hint
            text = f"requires {self.required}, but the label {self.key} has no known values"
            return f"{text} ({f'did you mean {hint}?' if hint else UNDEFINED_LABEL_HINT})"
        return f"requires {self.required}, but {self.offered}"


@lru_cache(1_000)
def _suggest_key(key: str, known_keys: frozenset[str]) -> str:
    """Cached, since hundreds of NodePools may lack the same label."""
    return names.closest_match(key, sorted(known_keys))


class Requirements(msgspec.Struct, frozen=True, gc=False):
    """A conjunction of requirements, at most one per label.

    The class methods build it, intersecting requirements on the same label.
    """

    by_key: dict[str, Requirement]
    """Sorted by key. Never changed after construction."""

    @classmethod
    def all_of(cls, requirements: Iterable[Requirement]) -> Requirements:
        merged: dict[str, Requirement] = {}
        for req in requirements:
            existing = merged.get(req.key)
            merged[req.key] = req if existing is None else existing.intersection(req)
        return cls({key: merged[key] for key in sorted(merged)})

    @classmethod
    def from_api(cls, requirements: Iterable[NodeSelectorRequirement]) -> Requirements:
        """Parse the API form. Raises RequirementError for the first invalid requirement."""
        return cls.all_of(Requirement.parse(r.key, r.operator, r.values) for r in requirements)

    @classmethod
    def from_labels(cls, labels: Mapping[str, str]) -> Requirements:
        """Require exactly these label values; other labels stay unconstrained."""
        return cls.all_of(Requirement.parse(key, IN, (value,)) for key, value in labels.items())

    def __iter__(self) -> Iterator[Requirement]:
        return iter(self.by_key.values())

    def __len__(self) -> int:
        return len(self.by_key)

    def __contains__(self, key: str) -> bool:
        return names.normalize_label(key) in self.by_key

    def get(self, key: str) -> Requirement:
        """Return the requirement on a label, :func:`unconstrained` if there is none."""
        return self.by_key.get(names.normalize_label(key)) or unconstrained(key)

    def intersection(self, other: Requirements) -> Requirements:
        return Requirements.all_of((*self, *other))

    def first_conflict(self, required: Requirements) -> RequirementConflict | None:
        """Return the first label, by name, with an empty intersection, or None if there is none.

        A label that only one side defines is not a conflict.
        """
        for requirement in required:
            offered = self.by_key.get(requirement.key)
            if offered is not None and not offered.has_intersection(requirement):
                return RequirementConflict(required=requirement, offered=offered)
        return None

    def has_intersection(self, other: Requirements) -> bool:
        return self.first_conflict(other) is None

    def first_incompatibility(
        self, required: Requirements, *, undefined: AbstractSet[str] = frozenset()
    ) -> RequirementConflict | None:
        """Return why these requirements cannot satisfy ``required``, None if they can.

        A label that is not defined here will be missing on the node, so ``required`` must allow its
        absence. Labels in ``undefined`` (the well-known ones, for a node that does not exist yet)
        may still get any value.
        """
        for req in required:
            if req.key not in self.by_key and req.key not in undefined and not req.may_be_absent:
                return RequirementConflict(
                    required=req, known_keys=frozenset({*self.by_key, *undefined})
                )
        return self.first_conflict(required)

    def is_compatible(
        self, required: Requirements, *, undefined: AbstractSet[str] = frozenset()
    ) -> bool:
        return self.first_incompatibility(required, undefined=undefined) is None

    def first_unsatisfied(self, labels: Mapping[str, str]) -> Requirement | None:
        """Return the first requirement, by name, that these labels violate.

        A missing label satisfies only NotIn and DoesNotExist.
        """
        stable = {names.normalize_label(key): value for key, value in labels.items()}
        stable.update((key, value) for key, value in labels.items() if key in self.by_key)
        return next((req for req in self if not req.allows(stable.get(req.key))), None)

    def allows(self, labels: Mapping[str, str]) -> bool:
        return self.first_unsatisfied(labels) is None

    def labels(self) -> dict[str, str]:
        """Return the labels for which exactly one value is allowed."""
        only_values = {req.key: req.only_value for req in self}
        return {key: value for key, value in only_values.items() if value is not None}

    def to_api(self) -> tuple[NodeSelectorRequirement, ...]:
        return tuple(part for requirement in self for part in requirement.to_api())

    def __str__(self) -> str:
        return join_limited(str(requirement) for requirement in self)
