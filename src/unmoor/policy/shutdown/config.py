"""Parses and validates the graceful shutdown fields of a KubeletConfiguration.

Errors use the kubelet's wording. Values that the kubelet accepts but that are probably mistakes
produce warnings. An invalid configuration disables the feature.
"""

import re
import reprlib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from difflib import get_close_matches

import msgspec

from unmoor.model import duration
from unmoor.model.validation import truncate_text

PERIOD = "shutdownGracePeriod"
CRITICAL_PERIOD = "shutdownGracePeriodCriticalPods"
BY_PRIORITY = "shutdownGracePeriodByPodPriority"
SECONDS = "shutdownGracePeriodSeconds"
GATE = "GracefulNodeShutdown"
PRIORITY_GATE = "GracefulNodeShutdownBasedOnPodPriority"
CRITICAL_PRIORITY = 2_000_000_000
"""Pods of this priority and above are critical."""
MAX_TOTAL_S = duration.MAX_DURATION_NS // 10**9
"""The longest Go duration, 292 years. It limits each grace period, and the sum of the per-priority
periods.
"""
_SIMILARITY = 0.8
"""An unknown key at least this similar to a known one counts as a misspelling."""
_REPR = reprlib.Repr()
_REPR.maxlevel = 2
KIND = "KubeletConfiguration"
_COMMON_FIELDS = re.compile(
    r"(?i:.*shutdown.*)|featureGates|maxPods|clusterD.*|cgroup.*|eviction.*|.*Reserved|imageGC.*"
    r"|containerLog.*|authentication|staticPodPath"
)
"""A document without a ``kind`` is taken for a KubeletConfiguration if it has one of these
fields.
"""


class Bucket(msgspec.Struct, frozen=True, rename="camel"):
    """One entry of ``shutdownGracePeriodByPodPriority``.

    Pods from ``priority`` up to the next entry's priority get ``period_s`` whole seconds to stop.
    """

    priority: int
    period_s: int


class Config(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The three shutdown fields and two feature gates, with the kubelet's defaults.

    ``gate`` is GracefulNodeShutdown and ``priority_gate`` is
    GracefulNodeShutdownBasedOnPodPriority.
    """

    period_s: float = 0.0
    critical_period_s: float = 0.0
    by_priority: tuple[Bucket, ...] = ()
    gate: bool = True
    priority_gate: bool = True

    @property
    def buckets(self) -> tuple[Bucket, ...]:
        """The grace period for each priority range, lowest priority first.

        Without ``shutdownGracePeriodByPodPriority`` there are two: one for regular and one for
        critical pods. Entries with equal priorities keep their order.
        """
        if not self.gate:
            return ()
        if self.priority_gate and self.by_priority:
            ordered = sorted(self.by_priority, key=lambda bucket: bucket.priority)
            return tuple(Bucket(bucket.priority, max(bucket.period_s, 0)) for bucket in ordered)
        if self.period_s <= 0 or not 0 <= self.critical_period_s <= self.period_s:
            return ()
        # Rounded to nanoseconds first: 2.3 - 1.3 is less than 1 in floating point.
        regular_s = int(round(self.period_s - self.critical_period_s, 9))
        return Bucket(0, regular_s), Bucket(CRITICAL_PRIORITY, int(self.critical_period_s))

    @property
    def is_active(self) -> bool:
        return bool(self.buckets)

    @property
    def requested_s(self) -> int:
        """The shutdown delay that logind must allow: the sum of the grace periods of all priority
        ranges.
        """
        return sum(bucket.period_s for bucket in self.buckets)


class Parsed(msgspec.Struct, frozen=True):
    """The result of parsing a configuration. If there are ``errors``, ``config`` disables graceful
    shutdown.
    """

    config: Config = Config()
    errors: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


def select_document(documents: Sequence[object]) -> dict[str, object]:
    """Return the only KubeletConfiguration among the documents.

    It may be wrapped in a /configz response or a Talos machine config, or be one document of a
    kubeadm file. Raises ValueError if there is none, or more than one.
    """
    unwrapped = [_unwrap(document) for document in documents]
    problems = [_describe_mismatch(document) for document in unwrapped]
    if problems.count("") > 1:
        raise ValueError(f"{problems.count('')} documents are a {KIND}: keep one")
    for document, problem in zip(unwrapped, problems, strict=True):
        if isinstance(document, dict) and not problem:
            return document
    raise ValueError(problems[0])


def _get_path(value: object, *path: str) -> object:
    for key in path:
        value = value.get(key) if isinstance(value, dict) else None
    return value


def _unwrap(document: object) -> object:
    if isinstance(configz := _get_path(document, "kubeletconfig"), dict):
        return {"kind": KIND} | configz
    if _get_path(document, "kind") or not isinstance(_get_path(document, "machine"), dict):
        return document
    talos = _get_path(document, "machine", "kubelet", "extraConfig")
    if any(_get_path(talos, field) is None for field in (PERIOD, CRITICAL_PERIOD)):
        raise ValueError(
            f"a Talos machine config without both {PERIOD} and {CRITICAL_PERIOD} under "
            "machine.kubelet.extraConfig, so Talos's defaults apply: pass the node's /configz"
        )
    return talos


def _describe_mismatch(document: object) -> str:
    """Say why a document is not a KubeletConfiguration, or return "" if it is one."""
    if not isinstance(document, dict):
        return "not a mapping"
    if "kind" in document:
        is_expected = document["kind"] == KIND
        return "" if is_expected else f"unexpected kind {quote_value(document['kind'])}"
    if not {PERIOD, BY_PRIORITY} & document.keys() and (path := _find_nested(document)):
        return f"{truncate_text(path)} is not at the top level: pass only the kubelet's part"
    is_kubelet = str(document.get("apiVersion")).startswith("kubelet.config.k8s.io/")
    if is_kubelet or not document or any(map(_COMMON_FIELDS.fullmatch, document)):
        return ""
    return f"it has no kind and no common kubelet field, only {quote_value(list(document))}"


def _find_nested(value: object) -> str:
    """Return the path of a shutdown field at any depth, or ""."""
    if isinstance(value, dict | list):
        for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
            if key in {PERIOD, BY_PRIORITY}:
                return str(key)
            if path := _find_nested(inner):
                return f"{key}.{path}"
    return ""


def parse(document: object) -> Parsed:
    """Read a decoded KubeletConfiguration (None: an empty file); other fields are ignored.

    Never raises: every error is collected.
    """
    errors: list[str] = []
    fields = _parse_mapping("KubeletConfiguration", document, errors)
    gates = _parse_mapping("featureGates", fields.get("featureGates"), errors)
    period_s = _parse_duration_s(PERIOD, fields.get(PERIOD), errors)
    config = Config(
        period_s=period_s or 0.0,
        critical_period_s=_parse_duration_s(CRITICAL_PERIOD, fields.get(CRITICAL_PERIOD), errors)
        or 0.0,
        by_priority=_parse_buckets(fields.get(BY_PRIORITY), errors),
        gate=_parse_gate(GATE, gates.get(GATE), errors),
        priority_gate=_parse_gate(PRIORITY_GATE, gates.get(PRIORITY_GATE), errors),
    )
    if config.gate and period_s is not None and config.critical_period_s > period_s:
        critical = _format_field(CRITICAL_PERIOD, config.critical_period_s)
        errors.append(f"{critical} must be <= {_format_field(PERIOD, period_s)}")
    errors.extend(_validate(config))
    unknown = tuple(_find_unknown_keys(fields, gates))
    if errors:
        invalid = tuple(f"invalid configuration: {error}" for error in errors)
        return Parsed(errors=invalid, warnings=unknown)
    return Parsed(config, warnings=(*unknown, *_find_warnings(config)))


def _find_unknown_keys(
    fields: Mapping[object, object], gates: Mapping[object, object]
) -> Iterator[str]:
    yield from _find_misspelled(
        "KubeletConfiguration",
        fields,
        "shutdown",
        (PERIOD, CRITICAL_PERIOD, BY_PRIORITY, "featureGates"),
    )
    yield from _find_misspelled(
        "featureGates", gates, "graceful", (GATE, PRIORITY_GATE, f"Windows{GATE}")
    )
    if isinstance(table := fields.get(BY_PRIORITY), list | tuple):
        for index, entry in enumerate(table):
            if isinstance(entry, Mapping):
                yield from _find_misspelled(
                    f"{BY_PRIORITY}[{index}]", entry, "", ("priority", SECONDS)
                )


def _find_misspelled(
    path: str, keys: Iterable[object], word: str, known_keys: tuple[str, ...]
) -> Iterator[str]:
    """Warn of each unknown key that contains ``word`` or resembles a known one."""
    for key in keys:
        if isinstance(key, str) and key not in known_keys:
            cutoff = 0 if word in key.lower() else _SIMILARITY
            shown = key[: duration.MAX_TEXT_CHARS]
            for suggestion in get_close_matches(shown, known_keys, n=1, cutoff=cutoff):
                yield f"{path}: unknown key {shown!r} is ignored; did you mean {suggestion}?"


def _validate(config: Config) -> Iterator[str]:
    periods = {PERIOD: config.period_s, CRITICAL_PERIOD: config.critical_period_s}
    has_period = max(periods.values()) > 0
    for field, seconds in periods.items():
        if config.gate and seconds != 0 and seconds < 1:
            yield f"{_format_field(field, seconds)} must be either zero or otherwise >= 1 sec"
    if has_period and not config.gate:
        yield f"specifying {PERIOD} or {CRITICAL_PERIOD} requires feature gate {GATE}"
    if config.by_priority and not config.priority_gate:
        yield f"Specifying {BY_PRIORITY} requires feature gate {PRIORITY_GATE}"
    elif config.by_priority and has_period:
        yield f"Cannot specify both {BY_PRIORITY} and {PERIOD} at the same time"
    if config.by_priority and config.requested_s > MAX_TOTAL_S:
        yield f"the sum of {SECONDS}, {config.requested_s}, must be <= {MAX_TOTAL_S}"


def _find_warnings(config: Config) -> Iterator[str]:
    if config.is_active and not config.by_priority:
        regular, critical = config.buckets
        reserved = _format_field(CRITICAL_PERIOD, config.critical_period_s)
        # The kubelet accepts equal periods, so they are a warning and not an error.
        if not regular.period_s:
            total = _format_field(PERIOD, config.period_s)
            yield f"{reserved} takes all of {total}: regular pods get 0 s; raise {PERIOD}"
        if not critical.period_s:
            yield f"{reserved}: critical pods get 0 s; set it to a part of {PERIOD}"
    if config.by_priority and not config.gate:
        yield f"{BY_PRIORITY} has no effect: enable feature gate {GATE}"
    for index, bucket in enumerate(config.by_priority):
        if bucket.period_s <= 0:
            field = f"{BY_PRIORITY}[{index}].{SECONDS}"
            yield (
                f"{field} is {bucket.period_s}: pods of priority {bucket.priority} get 0 s; raise "
                "it"
            )
    for priority, count in Counter(bucket.priority for bucket in config.by_priority).items():
        if count > 1:
            yield f"{BY_PRIORITY} has priority {priority} {count} times: keep one entry"


def _format_field(field: str, seconds: float) -> str:
    return f"{field} {{{duration.format_go(seconds)}}}"


def quote_value(value: object) -> str:
    try:
        return truncate_text(_REPR.repr(value))
    except ValueError:  # Python prints no integer of over 4,300 digits
        return "(too large to show)"


def _type_error(field: str, value: object, expected: str) -> str:
    return f"{field} {quote_value(value)} must be {expected}"


def _parse_mapping(field: str, value: object, errors: list[str]) -> Mapping[object, object]:
    if isinstance(value, Mapping):
        return value
    if value is not None:
        errors.append(_type_error(field, value, "a mapping"))
    return {}


def _parse_gate(name: str, value: object, errors: list[str]) -> bool:
    if not isinstance(value, bool | None):
        errors.append(_type_error(f"featureGates.{name}", value, "true or false"))
    return value is not False


def _parse_duration_s(field: str, value: object, errors: list[str]) -> float | None:
    """Return the duration in seconds: 0 if it is absent, None if it is invalid."""
    if value is None:
        return 0.0
    if not isinstance(value, str):
        errors.append(_type_error(field, value, "a duration with a unit, as in 30s"))
        return None
    try:
        return duration.parse(value)
    except duration.DurationError as error:
        errors.append(f"{field} {error}")
        return None


def _parse_buckets(value: object, errors: list[str]) -> tuple[Bucket, ...]:
    if not isinstance(value, list | tuple):
        if value is not None:
            errors.append(_type_error(BY_PRIORITY, value, f"a list of priority and {SECONDS}"))
        return ()
    buckets = []
    for index, item in enumerate(value):
        field = f"{BY_PRIORITY}[{index}]"
        entry = _parse_mapping(field, item, errors)
        priority = _parse_integer(f"{field}.priority", entry.get("priority"), 32, errors)
        period_s = _parse_integer(f"{field}.{SECONDS}", entry.get(SECONDS), 64, errors)
        buckets.append(Bucket(priority, period_s))
    return tuple(buckets)


def _parse_integer(field: str, value: object, bits: int, errors: list[str]) -> int:
    if type(value) is int and -(2 ** (bits - 1)) <= value < 2 ** (bits - 1):
        return value
    if value is not None:
        errors.append(_type_error(field, value, f"a {bits}-bit integer"))
    return 0
