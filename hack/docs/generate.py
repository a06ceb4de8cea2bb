"""Generates tests/cases.md, docs/reference, the images, two files of the chart, and the command
output in the guides.

Each generated page depends only on its source, which it names in its first line.

    python -m hack.docs.generate            rewrite stale pages
    python -m hack.docs.generate --check    list stale pages with a diff, and exit 1
"""

import argparse
import difflib
import inspect
import itertools
import json
import sys
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

import yaml

from hack.docs import (
    cases,
    checks,
    command_output,
    demo_images,
    drain_recording,
    holds,
    keys,
    plan_diagram,
    plan_schema,
    reasons,
    settings,
)
from hack.docs.markup import code, plain, table
from unmoor.app.observability.metric_definitions import METRICS_BY_PREFIX, MetricDefinition
from unmoor.model.config.settings import SETTINGS
from unmoor.model.crds import definitions

ROOT = Path(__file__).resolve().parents[2]
MAX_DIFF_LINES = 12
MAX_REPEATED_LABELS = 10


class Page(NamedTuple):
    """A page's path and a function that renders its expected text."""

    path: str
    text: Callable[[], str]


def make_page(path: str, title: str, source: str, lines: Callable[[], Iterable[str]]) -> Page:
    """Build a page from the docstring of ``lines`` followed by the lines that it yields."""

    def text() -> str:
        note = f"<!-- Generated from {source}. Do not edit: `make docs`. -->"
        link = f"[`{source}`]({'../' * path.count('/')}{source})"
        intro = inspect.cleandoc(lines.__doc__ or "")
        head = (note, "", f"# {title}", "", intro, "", f"Generated from {link}.")
        return "\n".join((*head, *lines())).rstrip() + "\n"

    return Page(path, text)


def metrics_lines() -> Iterator[str]:
    """The metrics that `/metrics` serves. Those under `karpenter_` are named as in Karpenter 0.30,
    and the label `provisioner` names the NodePool. The dashboards of Karpenter v1 need the label
    `nodepool` and do not work, so use [unmoor's own](../operate/monitoring.md). Metrics that are
    never updated are listed too, and [the agent](../without-karpenter/agent.md#configure) has
    others. On v1alpha5, read Provisioner for NodePool and Machine for NodeClaim.
    """
    for prefix, rows in METRICS_BY_PREFIX.items():
        yield ""
        yield f"## {prefix}"
        yield from table(
            ("metric", "type", "labels", "description"),
            (
                (
                    code(f"{prefix}_{row.name}"),
                    row.kind.value,
                    _describe_labels(prefix, row),
                    plain(row.help),
                )
                for row in rows
            ),
        )


def _describe_labels(prefix: str, metric: MetricDefinition) -> str:
    """List a metric's labels, unless they are many and an earlier metric has the same."""
    first = next(other for other in METRICS_BY_PREFIX[prefix] if other.labels == metric.labels)
    if first is not metric and len(metric.labels) > MAX_REPEATED_LABELS:
        return f"those of {code(f'{prefix}_{first.name}')}"
    return ", ".join(map(code, metric.labels))


def render_chart_crd() -> str:
    header = "# Generated from src/unmoor/model/crds/definitions.py. Do not edit: `make docs`.\n"
    return header + yaml.safe_dump(json.loads(json.dumps(definitions.disruption_crd())))


def render_setting_keys() -> str:
    header = "# Generated from src/unmoor/model/config/settings.py. Do not edit: `make docs`.\n"
    return header + "".join(f"{setting.key}\n" for setting in SETTINGS)


PAGES = (
    Page("charts/unmoor/files/disruptions.yaml", render_chart_crd),
    Page("charts/unmoor/files/settings.txt", render_setting_keys),
    Page("docs/reference/plan.schema.json", plan_schema.render_schema),
    Page("docs/images/demo.svg", demo_images.render_demo),
    Page("docs/images/drain.svg", drain_recording.render_recording),
    Page("docs/images/shutdown.svg", demo_images.render_shutdowns),
    Page("docs/images/engine.svg", plan_diagram.render_worked_example),
    make_page("tests/cases.md", "Upstream test cases", "tests/cases.toml", cases.render_lines),
    *(
        make_page(f"docs/reference/{name}", title, f"src/unmoor/{source}", lines)
        for name, title, source, lines in (
            (
                "annotations.md",
                "Annotations, labels and taints",
                "model/keys.py",
                keys.render_lines,
            ),
            ("checks.md", "Checks", "analysis/check/rules.py", checks.render_lines),
            ("holds.md", "Holds", "policy/holds/table.py", holds.render_lines),
            ("metrics.md", "Metrics", "app/observability/metric_definitions.py", metrics_lines),
            ("reasons.md", "Reasons", "steps/verdict.py", reasons.render_lines),
            ("settings.md", "Settings", "model/config/settings.py", settings.render_settings),
            (
                "timings.md",
                "Intervals and timeouts",
                "model/config/timing.py",
                settings.render_timings,
            ),
        )
    ),
)
GUIDES = tuple(
    Page(path, partial(command_output.refresh, path)) for path in command_output.find_pages()
)
"""Pages that are written by hand, except for the output of their commands."""


def find_stale_pages(pages: Iterable[Page] = (*PAGES, *GUIDES)) -> Iterator[tuple[Page, str, str]]:
    """Yield each outdated page with its current and expected text."""
    for page in pages:
        path = ROOT / page.path
        current = path.read_text() if path.exists() else ""
        if current != (text := page.text()):
            yield page, current, text


def main() -> int:
    parser = argparse.ArgumentParser(description="Write the generated pages.")
    parser.add_argument(
        "--check", action="store_true", help="list stale pages without writing them"
    )
    is_check = parser.parse_args().check
    count = 0
    for page, current, text in find_stale_pages():
        count += 1
        if is_check:
            print(f"docs: {page.path} is stale, run `make docs`", file=sys.stderr)
            lines = difflib.unified_diff(current.splitlines(), text.splitlines(), lineterm="", n=0)
            print("\n".join(itertools.islice(lines, MAX_DIFF_LINES)), file=sys.stderr)
        else:
            (ROOT / page.path).parent.mkdir(parents=True, exist_ok=True)
            (ROOT / page.path).write_text(text)
            print(f"docs: wrote {page.path}")
    return 1 if is_check and count else 0


if __name__ == "__main__":
    sys.exit(main())
