"""Finds the annotations, labels and taints that are meant for unmoor, but have no effect.

A key is ignored if it is misspelled, on the wrong object or template, or a label or a taint in
place of an annotation. The keys of other tools are never reported.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import NamedTuple

from unmoor.model import keys, names, spelling
from unmoor.model.config import settings
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.taint import Taint
from unmoor.model.core.workload import TemplateMeta
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.keys import KeyForm, KeySpec
from unmoor.model.validation import FieldError, truncate_text

_SETTABLE = {spec.key: spec for spec in (*keys.USER_KEYS, *keys.KARPENTER_KEYS)}
_BY_NAME = {key.partition("/")[2]: key for key in _SETTABLE} | {
    "maintenance-windows": names.MAINTENANCE_WINDOWS,
    "repair-rules": names.REPAIR,
}
_PROJECTS = {"unmoor": names.UNMOOR_GROUP, "karpenter": names.KARPENTER_GROUP}
_KEY = re.compile(
    r"\s*(?P<project>[a-z]+)(?:(?:\.k8s)?(?:\.[a-z]{2,3})?/|\.dev\.|\.)(?P<name>[^/]+)"
)
_COPIED_TO = (*keys.NODE, *keys.CLAIM, *keys.POD)
"""unmoor's state is copied between these kinds, as a NodeClaim's annotations are to its node."""


class KeyLocation(NamedTuple):
    """The keys in one field of an object. For a template, ``kind`` is what is made from it."""

    kind: str
    field: str
    form: KeyForm
    values: Mapping[str, str]


class IgnoredKey(NamedTuple):
    """A key without effect, and the key that its author probably wanted to take effect."""

    key: str
    error: FieldError
    intended: KeySpec | None


def list_locations(
    kind: str, meta: ObjectMeta | TemplateMeta, path: str = "metadata"
) -> list[KeyLocation]:
    return [
        KeyLocation(kind, f"{path}.annotations", KeyForm.ANNOTATION, meta.annotations),
        KeyLocation(kind, f"{path}.labels", KeyForm.LABEL, meta.labels),
    ]


def locate_taints(field: str, taints: Iterable[Taint]) -> KeyLocation:
    return KeyLocation("Node", field, KeyForm.TAINT, {taint.key: taint.value for taint in taints})


def list_pool_locations(pool: NodePool) -> list[KeyLocation]:
    template, is_v1 = pool.spec.template, pool.api is KarpenterApi.V1
    return [
        *list_locations("NodePool" if is_v1 else "Provisioner", pool.metadata),
        *list_locations("Node", template.metadata, "spec.template.metadata" if is_v1 else "spec"),
        locate_taints(
            "spec.template.spec.taints" if is_v1 else "spec.taints", template.spec.taints
        ),
    ]


def list_effective(locations: Iterable[KeyLocation]) -> Iterator[tuple[KeyLocation, str, str]]:
    """Yield the location, key and value of each key that users set and that is read there."""
    for location in locations:
        for key in filter(_SETTABLE.__contains__, location.values):
            spec = _SETTABLE[key]
            if location.kind in spec.kinds and location.form is spec.get_form(location.kind):
                yield location, key, location.values[key]


def find_ignored_keys(
    subject: str, locations: list[KeyLocation], related: Iterable[KeyLocation] = ()
) -> Iterator[IgnoredKey]:
    """Yield the ignored keys, unless the same value takes effect here or in ``related``.

    Charts often put the same annotations on a workload and on its pods.
    """
    effective = {(key, value) for _, key, value in list_effective((*locations, *related))}
    for location in locations:
        for key in sorted(filter(is_relevant, location.values)):
            value, intended = location.values[key], find_intended(key)
            if (intended and (intended.key, value) in effective) or _is_state(key, location):
                continue
            field = f"{location.field}[{truncate_text(key)}]"
            error = FieldError(subject, field, truncate_text(value), *_explain(key, location))
            yield IgnoredKey(key, error, intended)


@lru_cache(maxsize=16_384)
def is_relevant(key: str) -> bool:
    return key.startswith(f"{names.UNMOOR_GROUP}/") or bool(
        find_intended(key) or _find_setting(key)
    )


@lru_cache(maxsize=1024)
def find_intended(key: str) -> KeySpec | None:
    """Return the key for users that this one is or resembles, even with a mistaken domain."""
    domain, name = _split(key)
    if not domain or not (intended := spelling.suggest(name, _BY_NAME)):
        return None
    # Karpenter has further keys, of which "disruption" resembles "disruption-cost".
    is_certain = "/do-not-" in intended or spelling.normalize_choice(_BY_NAME, name) in _BY_NAME
    return _SETTABLE[intended] if is_certain or domain == names.UNMOOR_GROUP else None


def _split(key: str) -> tuple[str, str]:
    """Return the domain that the key is meant to have, or "" for any other, and its name."""
    match = _KEY.fullmatch(key.lower())
    return (spelling.suggest(match["project"], _PROJECTS), match["name"]) if match else ("", "")


def _find_setting(key: str) -> str:
    domain, name = _split(key)
    return settings.suggest_key(name) if domain == names.UNMOOR_GROUP else ""


def _is_state(key: str, location: KeyLocation) -> bool:
    spec = keys.BY_KEY.get(key)
    return spec is not None and key not in _SETTABLE and location.kind in (*spec.kinds, *_COPIED_TO)


def _explain(key: str, location: KeyLocation) -> tuple[str, str]:
    """Return the problem and the remedy."""
    intended = find_intended(key)
    if intended is None or intended.key != key:
        remedy = "remove it, or look it up in docs/reference/annotations.md"
        if intended:
            remedy = f"did you mean {intended.key}?"
        elif key not in keys.BY_KEY and (setting := _find_setting(key)):
            remedy = f"did you mean the setting {setting}, which goes into the settings ConfigMap?"
        return "it is ignored there" if key in keys.BY_KEY else f"unknown {location.form}", remedy
    if location.kind in intended.kinds:
        form = "an annotation" if location.form is KeyForm.ANNOTATION else f"a {location.form}"
        return f"it is ignored as {form}", f"move it to the {intended.get_form(location.kind)}s"
    if key == names.BUDGETS:
        return (
            "only a Provisioner's own annotation is read",
            "on a NodePool, use spec.disruption.budgets",
        )
    if location.kind == "ConfigMap" and (setting := _find_setting(key)):
        return "it is ignored there", f"set {setting} in the ConfigMap's data"
    return (
        "it is ignored there",
        f"move it to the annotations of {_describe_targets(intended, location.kind)}",
    )


def _describe_targets(spec: KeySpec, kind: str) -> str:
    if kind in keys.POOL and "Node" in spec.kinds:
        return "a node, or of the pool's template, which drifts its nodes"
    if kind in keys.WORKLOAD and "Pod" in spec.kinds:
        return "its pod template"
    nouns = dict.fromkeys(keys.POOL, "the pool itself") | {"Pod": "a pod template"}
    nouns |= {target: f"the labels of a {target}" for target in spec.label_kinds}
    return " or ".join(dict.fromkeys(nouns.get(target, f"a {target}") for target in spec.kinds))
