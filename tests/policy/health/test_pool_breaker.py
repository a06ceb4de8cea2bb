"""The circuit breaker of a NodePool: what it counts, what it stops and when it retries."""

import pytest

from tests.support.builders import at, disruption, replace_fields
from tests.support.policy.priced_cluster import consolidating_pool, make_context, node, pod
from tests.support.policy.rolling_replacement import due_node
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.lifecycle.disruption import controller
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import DisruptionPhase, ExclusionReason, NodeExclusion, ReplacementSpec
from unmoor.policy.methods import registry
from unmoor.steps.verdict import Method, Reason

pytestmark = BOTH_KINDS

FAILED = {"gone": NodeExclusion(ExclusionReason.REPLACEMENT_FAILED)}
SUCCEEDED = {"status__phase": DisruptionPhase.SUCCEEDED, "status__excluded": {}}
LAUNCHED = {"status__launched": {"new": "uid"}}
COMMANDS = {
    "f": {},
    "s": SUCCEEDED,
    "w": LAUNCHED | {"status__excluded": {}},
    "e": {"status__excluded": {}},
    "l": {"status__excluded": {"gone": NodeExclusion(ExclusionReason.LIMIT_EXCEEDED)}},
    "c": LAUNCHED | {"status__insufficient_capacity": True},
    "d": SUCCEEDED | {"spec__replacements": ()},
    "o": SUCCEEDED | {"spec__is_observed": True},
    "F": {"spec__replacements": (ReplacementSpec("new", "other"),)},
    "S": SUCCEEDED | {"spec__replacements": (ReplacementSpec("new", "other"),)},
}
"""Failed, succeeded, cancelled after a launch or early, over the limits, without capacity, a
deletion and an observed command. Capitals are commands of another pool.
"""


def history(letters, ago_s=0, nodes=("gone",)):
    base = disruption("", phase=DisruptionPhase.CANCELLED, nodes=nodes, excluded=FAILED)
    return [
        replace_fields(
            base,
            **{
                "metadata__name": f"command-{number}",
                "metadata__uid": f"uid-{number}",
                "metadata__creation_timestamp": at(number - 10_000),
                "spec__replacements": (ReplacementSpec("new", "default"),),
                "status__finished_at": at(-ago_s),
            }
            | COMMANDS[letter],
        )
        for number, letter in enumerate(letters)
    ]


def context(*objects, **settings):
    return make_context(consolidating_pool(), *objects, settings=Settings(**settings))


def drifted(name, **overrides):
    return due_node(name, Method.DRIFT, **overrides), pod(f"{name}-1", name, cpu="20")


def list_disrupted(ctx):
    command = registry.propose(ctx, ["drift"]).command
    return [recorded.name for recorded in command.nodes] if command else []


@pytest.mark.parametrize(
    ("letters", "max_failures", "is_open"),
    [
        ("fffff", 5, True),
        ("ffff", 5, False),
        ("sfffff", 5, True),
        ("fffffs", 5, False),
        ("fffff", 0, False),
        ("f", 1, True),
        ("wwwww", 5, True),
        ("cccccc", 5, False),
        ("felcdoFSf", 2, True),
        ("felcdoFSf", 3, False),
    ],
)
def test_what_opens_the_breaker(letters, max_failures, is_open):
    ctx = context(*history(letters), max_consecutive_failures=max_failures)
    step = controller.report_pool_breakers(ctx.view, ctx.moment)

    assert [(s.labels, s.value) for s in step.metrics] == [({"brake": "failed-commands"}, is_open)]
    assert [(e.reason, e.regarding.name) for e in step.effects] == is_open * [
        ("DeprovisioningHeld", "default")
    ]


def test_commands_are_ordered_by_creation_since_the_local_clock_may_be_wrong():
    *failures, success = history("fffffs")
    assert not context(
        *failures, replace_fields(success, status__finished_at=at(-9999))
    ).pool_backoffs


@pytest.mark.parametrize(("failures", "minutes"), [(5, 8), (6, 16), (7, 30), (50, 30)])
def test_a_command_tries_again_after_a_growing_delay(failures, minutes):
    waiting = context(*drifted("a"), *history("f" * failures, 60 * minutes - 1))
    assert list_disrupted(waiting) == []
    assert Reason.REPLACEMENT_FAILED in {v.reason for v in registry.propose(waiting).verdicts}
    assert list_disrupted(context(*drifted("a"), *history("f" * failures, 60 * minutes))) == ["a"]


def test_capacity_errors_delay_no_other_node():
    assert list_disrupted(context(*drifted("a"), *history("c" * 9))) == ["a"]


def test_only_one_command_tries_again():
    *failures, trial = history("fffffe", 600)
    trial = replace_fields(trial, status__phase=DisruptionPhase.LAUNCHING, status__finished_at=None)
    trial = replace_fields(trial, spec__is_concurrent=True)
    ctx = context(*drifted("a"), *failures, trial, max_concurrent_commands=2)
    verdicts = registry.propose(ctx, ["drift"]).verdicts
    assert any("waiting for the result of command-5" in verdict.message for verdict in verdicts)


def test_a_node_that_cannot_be_replaced_does_not_use_every_attempt():
    def list_after(ago_s, *others):
        return list_disrupted(context(*drifted("a"), *others, *history("w" * 9, ago_s, ("a",))))

    assert list_after(1800, *drifted("b")) == ["b"]
    assert list_after(1860) == ["a"]


def test_empty_nodes_still_go():
    assert registry.propose(context(node("a"), *history("fffff"))).command is not None


def test_replacements_are_planned_in_a_pool_that_works():
    other = consolidating_pool("other")
    ctx = context(other, *drifted("a", node_pool="other"), *history("fffff"))
    assert [r.node_pool for r in registry.propose(ctx, ["drift"]).command.replacements] == ["other"]
