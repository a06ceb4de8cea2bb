"""Tests how the cloud's status checks are polled and recorded on nodes."""

from tests.support.builders import (
    IDENTITY,
    at,
    moment,
    node,
    node_claim,
    node_pool,
    replace_fields,
)
from unmoor.lifecycle.disruption import status_checks
from unmoor.model import names
from unmoor.model.moment import rfc3339
from unmoor.model.state.observations import Observation, Problem, ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import Observe, Patch, Publish

KEY = status_checks.SUBJECT
MARKED = node(annotations={names.STATUS_CHECK_FAILED: rfc3339(at(-60))})


def make_view(obj, rules="[]", **observed):
    pool = replace_fields(node_pool(), metadata__annotations={names.REPAIR: rules})
    observation = {(QueryKind.STATUS_CHECKS, KEY): Observation(moment(), **observed)}
    identity = replace_fields(IDENTITY, has_status_checks=True)
    return View.from_objects(pool, obj, node_claim(), identity=identity, observations=observation)


def written(step):
    patches = (effect for effect in step.effects if isinstance(effect, Patch))
    return [p.body["metadata"]["annotations"][names.STATUS_CHECK_FAILED] for p in patches]


def test_polls_once_a_minute_and_only_with_valid_rules():
    view = make_view(node(), result={})

    assert status_checks.poll(view, "", None, moment(59)).effects == ()
    assert [type(e) for e in status_checks.poll(view, "", None, moment(60)).effects] == [Observe]
    step = status_checks.poll(make_view(MARKED, "{", result={}), "", None, moment(60))
    assert (len(step.effects), written(step)) == (1, [None])


def test_failure_is_recorded_until_the_instance_recovers():
    def record(obj, result):
        return written(status_checks.record(make_view(obj, result=result), KEY, None, moment()))

    assert record(node(), {"a": at(-60), "other": None}) == [rfc3339(at(-60))]
    assert record(MARKED, {"a": None}) == []
    assert record(MARKED, {}) == [None]


def test_record_is_dropped_when_the_cloud_stays_silent():
    view = make_view(MARKED, problem=Problem(ProblemKind.FORBIDDEN, "denied"))

    first = status_checks.record(view, KEY, None, moment())

    assert [type(effect) for effect in first.effects] == [Publish]
    assert written(status_checks.record(view, KEY, first.memory, moment(120))) == [None]
