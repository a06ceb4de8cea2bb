"""The trace: size limits, deduplication and formatting."""

import pytest

from tests.support.builders import moment, node, pod
from unmoor.model.cloudprovider.types import LaunchRequest
from unmoor.model.kinds import MACHINES, object_ref
from unmoor.model.state.observations import Problem, ProblemKind, QueryKind
from unmoor.runtime.trace import (
    MAX_KEYS,
    MAX_RECORDS,
    MAX_RECORDS_PER_KEY,
    EffectOutcome,
    StepRecord,
    Trace,
    describe_effect,
    format_trace,
)
from unmoor.steps.effects import (
    AnyEffect,
    Create,
    Delete,
    Evict,
    Launch,
    Observe,
    Patch,
    Publish,
    Terminate,
)
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method, Reason, Verdict

NODE = object_ref(node("a"))
POD = object_ref(pod("web-1"))
MACHINE = MACHINES.ref("m", uid="u")
CORDON = Patch(ref=NODE, body={"spec": {"unschedulable": True}}, cause="draining")


def verdict(message: str) -> Verdict:
    return Verdict(subject=NODE, method=Method.DRAIN, reason=Reason.PODS_REMAINING, message=message)


def record(key: str = "a", after_s: float = 0.0, **fields: object) -> StepRecord:
    verdicts = fields.get("verdicts", ())
    effects = fields.get("effects", ())
    assert isinstance(verdicts, tuple)
    assert isinstance(effects, tuple)
    step: Step[str] = Step(effects=effects, verdicts=verdicts, memory="much")
    crash = str(fields.get("crash", ""))
    return StepRecord("termination", key, moment(after_s), 7, step, (), crash)


def test_records_are_kept_in_order_without_the_memory() -> None:
    trace = Trace()
    trace(record("b", 2, effects=(CORDON,)))
    trace(record("a", 1, effects=(CORDON,)))
    trace(record("a", 3, crash="Boom"))

    assert [r.moment for r in trace.for_key("termination", "a")] == [moment(1), moment(3)]
    assert [r.key for r in trace.all()] == ["a", "b", "a"]
    assert {r.step.memory for r in trace.all()} == {None}
    assert trace.for_key("termination", "gone") == ()


def test_repeated_verdicts_are_not_stored() -> None:
    trace = Trace()
    waits, waits_less = (verdict("2 pods are left"),), (verdict("1 pod is left"),)
    for after_s, verdicts in enumerate([(), waits, waits, waits_less, waits_less, (), ()]):
        trace(record(after_s=after_s, verdicts=verdicts))

    assert [r.moment for r in trace.all()] == [moment(1), moment(3), moment(5)]


def test_repeated_traceback_is_printed_once() -> None:
    bug, other = "Traceback\n  line 7\nKeyError: 'a'\n", "Traceback\n  line 9\nKeyError: 'b'\n"
    output = format_trace(
        [record(after_s=at, crash=crash) for at, crash in enumerate([bug, other, bug, bug])]
    )

    assert output.count("line 7") == output.count("line 9") == 1
    assert output.count("CRASH as above: KeyError: 'a'") == 2


def test_repeated_failure_is_not_stored() -> None:
    """An error that recurs every ten seconds must not displace the records that led to it."""
    trace = Trace()
    observe = Observe(kind=QueryKind.INSTANCE, subject="nonsense")
    tried: list[tuple[AnyEffect, Problem | None]] = [
        (CORDON, None),
        (CORDON, None),
        (CORDON, Problem(ProblemKind.FORBIDDEN, "denied by a webhook")),
        (CORDON, Problem(ProblemKind.FORBIDDEN, "denied by a webhook")),
        (CORDON, Problem(ProblemKind.FORBIDDEN, "denied by another webhook")),
        (observe, None),
        (observe, None),
    ]
    for after_s, (effect, problem) in enumerate(tried):
        outcomes = (EffectOutcome(effect, problem),)
        step: Step[str] = Step(effects=(effect,))
        trace(StepRecord("termination", "a", moment(after_s), 7, step, outcomes))

    assert [r.moment for r in trace.all()] == [moment(s) for s in (0, 1, 2, 4, 5)]


def test_the_same_crash_is_kept_once() -> None:
    trace = Trace()
    for after_s in range(MAX_RECORDS_PER_KEY + 1):
        trace(record(after_s=after_s, crash="Boom"))

    assert [r.moment for r in trace.all()] == [moment()]


def test_keys_and_records_are_bounded() -> None:
    trace = Trace()
    for number in range(MAX_KEYS + 10):
        trace(record(f"{number}", number, effects=(CORDON,)))
    for after_s in range(MAX_RECORDS_PER_KEY + 10):
        trace(record("busy", 10_000 + after_s, effects=(CORDON,)))

    assert trace.for_key("termination", "9") == ()
    assert len(trace.for_key("termination", "busy")) == MAX_RECORDS_PER_KEY
    assert len(trace.all()) == MAX_KEYS - 1 + MAX_RECORDS_PER_KEY


def test_total_records_are_bounded() -> None:
    trace = Trace(max_records=100)
    for after_s in range(MAX_RECORDS_PER_KEY * 5):
        trace(record(f"{after_s % 4}", after_s, effects=(CORDON,)))

    assert len(trace.all()) <= 100


EFFECTS: list[tuple[AnyEffect, str]] = [
    (CORDON, 'patch node/a {"spec":{"unschedulable":true}}'),
    (
        Patch(ref=NODE, subresource="status", body={"status": {"x": "y" * 300}}),
        'patch node/a status {"status":{"x":"' + "y" * 141 + "...",
    ),
    (Create(ref=MACHINE, body={}), "create machine/m"),
    (Delete(ref=POD), "delete pod/shop/web-1"),
    (Evict(ref=POD), "evict pod/shop/web-1"),
    (
        Launch(
            node_claim=MACHINE,
            request=LaunchRequest(token="u-1", cluster="harbour", node_claim="m"),
        ),
        "launch u-1 for machine/m",
    ),
    (Terminate(provider_id="sim:///a"), "terminate sim:///a"),
    (Observe(kind=QueryKind.INSTANCE, subject="sim:///a"), "observe instance sim:///a"),
    (
        Publish(regarding=NODE, reason="Cordoned", message="no new pods"),
        "publish Cordoned on node/a: no new pods",
    ),
]


@pytest.mark.parametrize(("effect", "message"), EFFECTS, ids=[type(e).__name__ for e, _ in EFFECTS])
def test_effect_descriptions(effect: AnyEffect, message: str) -> None:
    assert describe_effect(effect) == message


def test_format_trace_output() -> None:
    conflict = Problem(ProblemKind.CONFLICT, "modified")
    step: Step[None] = Step(effects=(CORDON,), verdicts=(verdict("2 pods are left"),))
    output = format_trace(
        [
            StepRecord("termination", "a", moment(), 7, step, (EffectOutcome(CORDON, conflict),)),
            StepRecord("termination", "a", moment(1.5), 8, Step(), (), "ZeroDivisionError"),
        ]
    )

    assert output.splitlines() == [
        "12:00:00.000 termination a",
        "    verdict 2 pods are left",
        '    effect  patch node/a {"spec":{"unschedulable":true}} (draining) -> conflict: modified',
        "12:00:01.500 termination a",
        "    CRASH ZeroDivisionError",
    ]


def test_total_limit_is_below_the_per_key_limits() -> None:
    assert MAX_RECORDS < MAX_KEYS * MAX_RECORDS_PER_KEY
