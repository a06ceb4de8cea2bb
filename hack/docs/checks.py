"""Renders the rules of ``unmoor check`` for the manual."""

from collections.abc import Iterator, Mapping

from hack.docs.markup import code, table
from unmoor.analysis.check.rules import ADOPTION_RULES, APPLICATION_RULES, GENERAL_RULES, Rule

_APPLICATIONS = """
## What a drain cannot fix

Each of these rules has one finding for all its workloads. `--all` and the JSON name every workload,
and `--ignore 'RULE:deployment/shop/*'` leaves some out. `unmoor adopt` shows the findings for the
pods of its pools, but refuses no pool because of them.

Ingresses and Gateways are not read, so check their backends yourself. If the input lacks webhooks,
Services or CronJobs, the rules that need them find nothing."""
_ADOPTION = """
## Before you adopt a pool

These rules list what behaves differently under unmoor. `unmoor adopt` refuses a pool that has one
of the warnings. A dump can have fewer of these findings than the live cluster."""


def render_lines() -> Iterator[str]:
    """This page lists the rules of [`unmoor check`](../evaluate/explain.md#what-is-misconfigured).
    `--ignore RULE` skips one, and `pod-immovable` takes most of the run time.
    """
    yield from _render_table(GENERAL_RULES)
    yield _APPLICATIONS
    yield from _render_table(APPLICATION_RULES)
    yield _ADOPTION
    yield from _render_table(ADOPTION_RULES)


def _render_table(rules: Mapping[str, Rule]) -> Iterator[str]:
    rows = (
        (f"[{code(name)}](../{rule.page})" if rule.page else code(name), rule.severity, rule.finds)
        for name, rule in rules.items()
    )
    return table(("rule", "severity", "finds"), rows)
