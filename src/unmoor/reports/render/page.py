"""Renders a plan as one self-contained HTML page.

Input strings never reach the markup: the plan is embedded as JSON, and the script inserts it as
text. Control characters are spelled out first, since a browser obeys those that reverse text. A
content security policy allows only the page's own script and style sheet, by hash.
"""

import base64
import hashlib
import json
import re
from collections.abc import Iterable
from html import escape
from importlib.resources import files
from string import Template

from unmoor.analysis.plan.schema import PlanCommand, PlanDocument, PlanNode
from unmoor.model.formatting import HOURS_PER_MONTH, escape_unprintable
from unmoor.reports.render import plan_details, plan_summary, plan_wording

MAX_LISTED = 10
"""The most names in each list of the summary."""
MAX_DETAILS = 50
"""The most entries in each list of a command's details. Every move is also shown with its node."""
_COMMAND = re.compile(r"`((?:unmoor|kubectl) [^`]+)`")


def render_page(plan: PlanDocument) -> str:
    """Return the whole page, in ASCII. The same plan gives the same page."""
    template, style, script = (
        files(__package__).joinpath(f"page.{suffix}").read_text("ascii")
        for suffix in ("html", "css", "js")
    )
    # Without "<" nothing in the data can end its script element or open a comment.
    data = json.dumps(_escape(_page_data(plan)), separators=(",", ":")).replace("<", "\\u003c")
    return Template(template).substitute(
        style=style,
        script=script,
        data=data,
        style_hash=hash_for_csp(style),
        script_hash=hash_for_csp(script),
    )


def hash_for_csp(text: str) -> str:
    return "sha256-" + base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()


def _escape(value: object) -> object:
    if isinstance(value, str):
        return plan_wording.escape_unprintable(value)
    if isinstance(value, dict):
        return {key: _escape(item) for key, item in value.items()}
    return [_escape(item) for item in value] if isinstance(value, list | tuple) else value


def _page_data(plan: PlanDocument) -> dict[str, object]:
    summary = plan_summary.summarize(plan, MAX_LISTED)
    return {
        "title": summary.title,
        "headline": summary.headline,
        "comparison": summary.comparison,
        "cautions": summary.cautions,
        "costHeaders": plan_summary.COST_HEADERS,
        "costs": [(row.cells, row.totals.price_per_hour) for row in summary.costs],
        "sections": [
            (section.heading, section.text, [e.text for e in section.entries], section.is_numbered)
            for section in summary.sections
        ],
        "notes": [summary.footer, *plan_details.list_figure_notes(plan)],
        "estimatesNote": plan_details.ESTIMATES_NOTE,
        "start": plan_summary.name_start(plan),
        "isSafe": plan.is_safe,
        "commands": [_command_data(plan, command) for command in plan.commands],
        "nodes": [_node_data(node) for node in plan.nodes],
        "blockersNote": plan_details.describe_blocker_estimates(plan) if plan.blockers else "None.",
        "blockers": [
            (*plan_details.describe_blocker(plan, blocker, 1), blocker.nodes)
            for blocker in plan.blockers
        ],
        "warnings": plan_wording.list_warnings(plan),
    }


def _per_month(usd_per_h: float | None) -> float | None:
    return None if usd_per_h is None else round(usd_per_h * HOURS_PER_MONTH, 4)


def _command_data(plan: PlanDocument, command: PlanCommand) -> dict[str, object]:
    return {
        "action": plan_details.describe_action(command),
        "saving": plan_wording.format_saving(plan, command.saving_per_hour),
        "details": plan_details.describe_command(plan, command, MAX_DETAILS),
        "isEstimate": command.is_estimate,
        "moves": [(m.pod, m.source, m.to, m.cpu, m.memory) for m in command.moves],
    }


def _first_step(node: PlanNode) -> int:
    if node.added_by is not None:
        return node.added_by + 1
    return 0 if node.launched_before_command is None else max(node.launched_before_command, 1)


def _node_data(node: PlanNode) -> dict[str, object]:
    """Describe a node for the script, in which step n is the cluster after n commands."""
    return {
        "name": node.name,
        "group": node.node_pool,
        "type": node.instance_type,
        "zone": node.zone,
        "capacityType": node.capacity_type,
        "price": _per_month(node.price_per_hour),
        "cpu": node.cpu,
        "memory": node.memory,
        "pods": [(pod.name, pod.cpu, pod.memory) for pod in node.pods],
        "addedIn": _first_step(node),
        "removedIn": None if node.removed_by is None else node.removed_by + 1,
        "keepReason": _describe_stay(node) if node.removed_by is None else "",
    }


def _describe_stay(node: PlanNode) -> str:
    stay = plan_wording.describe_stay(node)
    return f"because {stay.phrase} ({stay.message})"


def to_elements(tag: str, texts: Iterable[str], attributes: str = "") -> str:
    """Return one HTML element for each text, which is escaped. Commands are set as code."""
    contents = (_COMMAND.sub(r"<code>\1</code>", escape(escape_unprintable(t))) for t in texts)
    return "".join(f"<{tag}{attributes}>{content}</{tag}>" for content in contents)
