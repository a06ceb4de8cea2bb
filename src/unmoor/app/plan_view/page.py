"""How does a plan look in a browser? One HTML file that needs no network.

The plan enters the page as JSON only, and the script sets it as text only. A content security
policy admits nothing but our own script and style sheet, by their hashes.

Must not: put a string of the input into markup.
"""

from __future__ import annotations

import base64
import hashlib
import json
from importlib.resources import files
from string import Template

from unmoor.app.plan_view import sentences
from unmoor.lifecycle.planning.document import Command, Node, Plan
from unmoor.model.money import HOURS_PER_MONTH

DETAILS_MAX = 50
"""Entries in each list of a command. Every move is also shown with its node."""


def render(plan: Plan) -> str:
    """Return the whole page, in ASCII. The same plan gives the same page."""
    skeleton, style, script = (
        files(__package__).joinpath(f"page.{suffix}").read_text("ascii")
        for suffix in ("html", "css", "js")
    )
    # Without "<" nothing in the data can end its script element or open a comment.
    data = json.dumps(_data(plan), separators=(",", ":")).replace("<", "\\u003c")
    return Template(skeleton).substitute(
        style=style,
        script=script,
        data=data,
        style_hash=_hash(style),
        script_hash=_hash(script),
        about_blockers=sentences.about_blockers(plan),
    )


def _hash(text: str) -> str:
    return "sha256-" + base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()


def _data(plan: Plan) -> dict[str, object]:
    return {
        "title": sentences.title(plan),
        "headline": sentences.headline(plan),
        "cautions": sentences.cautions(plan),
        "answers": sentences.answers(plan),
        "estimates": sentences.ESTIMATES,
        "isSafe": plan.is_safe,
        "before": plan.before.price_per_month,
        "after": plan.after.price_per_month,
        "bound": _per_month(plan.bound.price_per_hour) if plan.bound else None,
        "boundNote": sentences.bound(plan),
        "commands": [_command(plan, one) for one in plan.commands],
        "nodes": [_node(one) for one in plan.nodes],
        "blockers": [
            {
                "name": f"{one.kind} {one.name}",
                "worth": sentences.worth(plan, one),
                "reason": one.reason,
                "remedy": one.remedy,
                "nodes": one.nodes,
            }
            for one in plan.blockers
        ],
        "warnings": [
            *plan.warnings,
            *(f"Left out: {sentences.left_out(one)}" for one in plan.left_out),
        ],
    }


def _per_month(usd_per_h: float | None) -> float | None:
    return None if usd_per_h is None else round(usd_per_h * HOURS_PER_MONTH, 4)


def _command(plan: Plan, command: Command) -> dict[str, object]:
    return {
        "action": sentences.action(command),
        "saving": sentences.saving(plan, command.saving_per_hour),
        "details": sentences.details(plan, command, DETAILS_MAX),
        "isEstimate": command.is_estimate,
        "moves": [(one.pod, one.source, one.to) for one in command.moves],
    }


def _comes(node: Node) -> int:
    if node.added_by is not None:
        return node.added_by + 1
    return 0 if node.arrives_before is None else max(node.arrives_before, 1)


def _node(node: Node) -> dict[str, object]:
    """A node for the script, whose step n is the cluster after n commands."""
    return {
        "name": node.name,
        "group": node.provisioner,
        "type": node.instance_type,
        "zone": node.zone,
        "capacityType": node.capacity_type,
        "price": _per_month(node.price_per_hour),
        "cpu": node.cpu,
        "memory": node.memory,
        "pods": [(pod.name, pod.cpu, pod.memory) for pod in node.pods],
        "comes": _comes(node),
        "goes": None if node.removed_by is None else node.removed_by + 1,
        "stays": ": ".join(sentences.why_stays(node)) if node.removed_by is None else "",
    }
