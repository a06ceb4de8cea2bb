"""Generates the reference page of annotations, labels and taints."""

from collections.abc import Iterator

from hack.docs.markup import code, table
from unmoor.model import keys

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
        "These keys hold [the controller's state](../../src/unmoor/lifecycle/__init__.py).",
        keys.STATE_KEYS,
    ),
    (
        "In dumps and plans",
        (
            "unmoor never writes these keys to a real cluster. Those that stand for a field of v1 "
            "are read only on v1alpha5 objects."
        ),
        keys.REPORT_KEYS,
    ),
    (
        "In the simulator",
        "Only simulated clusters and clouds read these keys.",
        keys.SIMULATOR_KEYS,
    ),
)


def render_lines() -> Iterator[str]:
    """A key takes effect only on the kinds of object that are listed for it. A key for a Pod may be
    in a workload's pod template, and a key for a Node in a pool's template, where a change drifts
    the nodes. `unmoor plan` and `unmoor check` report a key that is misspelled or in the wrong
    place.
    """
    for title, introduction, specs in SECTIONS:
        yield from ("", f"## {title}", "", introduction)
        yield from table(
            ("key", "type", "on", "meaning"),
            ((code(s.key), s.form, ", ".join(s.kinds), s.description) for s in specs),
        )
