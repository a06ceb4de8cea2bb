"""Generates the reference page of annotations, labels and taints."""

from collections.abc import Iterator

from hack.docs.markup import code, table
from unmoor.model import keys, names
from unmoor.model.config import scopes

STATE_FOR_USERS = (
    names.DISRUPTION,
    names.CORDONED,
    names.MAINTENANCE,
    names.VOLUNTARY_DISRUPTION,
    names.ZONE_OUTAGES,
    names.MANAGED_BY,
    names.DEVICES,
)
"""The annotations of the controller's state that a user may have to read, set or remove."""

SECTIONS = (
    (
        "Annotations that you set",
        "Their values may be written [in several ways](formats.md#accepted-spellings).",
        keys.USER_KEYS,
    ),
    (
        "Karpenter's annotations",
        "Their values follow Karpenter's rules, so `True` and `1d` protect nothing.",
        keys.KARPENTER_KEYS,
    ),
    (
        "What unmoor sets",
        "These and further keys hold [its state](../../src/unmoor/lifecycle/__init__.py).",
        tuple(
            spec
            for spec in keys.STATE_KEYS
            if spec.form is not keys.KeyForm.ANNOTATION or spec.key in STATE_FOR_USERS
        ),
    ),
    (
        "In the simulator",
        "Only simulated clusters and clouds read these keys.",
        keys.SIMULATOR_KEYS,
    ),
)


def render_lines() -> Iterator[str]:
    """A key is an annotation unless its row says otherwise, and takes effect only on the kinds of
    object that are listed for it. A key for a Pod may be in a workload's pod template, and a key
    for a Node in a pool's template, where a change drifts the nodes. `unmoor plan` and
    `unmoor check` report a key that is misspelled or in the wrong place. The source also
    lists the keys that only unmoor reads, and those that appear only in dumps and plans.
    """
    for title, introduction, specs in SECTIONS:
        yield from ("", f"## {title}", "", introduction)
        yield from table(
            ("key", "on", "meaning"),
            ((_describe_key(s), ", ".join(s.kinds), _describe_meaning(s)) for s in specs),
        )


def _describe_key(spec: keys.KeySpec) -> str:
    is_annotation = spec.form is keys.KeyForm.ANNOTATION
    return code(spec.key) if is_annotation else f"{code(spec.key)} ({spec.form})"


def _describe_meaning(spec: keys.KeySpec) -> str:
    if spec.modes == scopes.ALL_MODES:
        return spec.description
    return f"{spec.description.removesuffix('.')} ({scopes.describe_modes(spec.modes)})."
