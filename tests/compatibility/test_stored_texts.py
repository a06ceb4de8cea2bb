"""The texts that releases up to 0.7.0 stored in place of a field are converted to that field.

They are spelled out as those releases wrote them, so that a reworded constant fails here.
"""

import msgspec
import pytest

from unmoor.model import stored_texts
from unmoor.model.disruption import Disruption
from unmoor.model.formatting import format_price_book
from unmoor.model.message import Message
from unmoor.policy.command_reasons import has_trigger

UNUSED_CANARY = "no pod is ready on a node that it launched"
WORK = "launching 1 replacement, then evicting 1 pod"


def decode_status(**status):
    return msgspec.convert({"status": status}, Disruption)


@pytest.mark.parametrize(
    ("stored", "is_untested"),
    [
        ({"result": "Inconclusive", "message": UNUSED_CANARY}, True),
        ({"result": "Inconclusive", "message": "the command was cancelled"}, False),
        ({"result": "Inconclusive", "message": "reworded", "untested": True}, True),
        # A merge patch that records a later failure leaves the mark in place.
        ({"result": "PodNotReady", "message": "pod a is not ready", "untested": True}, False),
    ],
)
def test_an_unused_canary_is_recognized(stored, is_untested):
    assert (
        decode_status(health={"default": stored}).status.health["default"].is_untested
        is is_untested
    )


@pytest.mark.parametrize(
    ("stored", "trigger", "expected"),
    [
        ({"reason": f"Drifted; {WORK}"}, "Drifted", True),
        ({"reason": f"AMIDrift: ami-1 -> ami-2; {WORK}"}, "AMIDrift: ami-1 -> ami-2", True),
        ({"reason": f"AMIDrift: ami-1 -> ami-2; {WORK}"}, "AMIDrift: ami-1", False),
        ({"reason": f"Drifted: m-a is old; {WORK}"}, "Drifted: it is old", True),
        ({"reason": "drifted and empty"}, "drifted", False),
        ({"reason": "reworded", "trigger": "Drifted: a is old"}, "Drifted: it is old", True),
        ({"reason": f"Drifted; {WORK}", "trigger": "AMIDrift"}, "Drifted", False),
    ],
)
def test_the_drift_that_a_command_was_meant_to_fix_is_recognized(stored, trigger, expected):
    nodes = [{"name": "a", "uid": "uid-a", "machine": "m-a"}]
    spec = msgspec.convert({"spec": stored | {"method": "drift", "nodes": nodes}}, Disruption).spec

    assert has_trigger(spec, trigger) is expected


@pytest.mark.parametrize(
    ("method", "count", "is_repack"),
    [("consolidation", 2, True), ("consolidation", 1, False), ("drift", 2, False)],
)
def test_a_repack_of_0_2_0_is_recognized_by_its_replacements(method, count, is_repack):
    spec = {"method": method, "replacements": [{"name": f"r-{i}"} for i in range(count)]}

    assert msgspec.convert({"spec": spec}, Disruption).spec.is_repack is is_repack


@pytest.mark.parametrize(
    "status",
    [
        {"message": "observed only: node a no longer exists"},
        {"message": "reworded", "cause": "node a no longer exists"},
    ],
)
def test_the_end_of_an_observed_command_is_read(status):
    assert decode_status(phase="Observed", **status).status.cause == "node a no longer exists"


@pytest.mark.parametrize(
    ("status", "has_given_up"),
    [
        ({"phase": "Succeeded"}, False),
        ({"phase": "Succeeded", "message": "any text"}, True),
        ({"phase": "Succeeded", "outcome": "NotRecovered"}, True),
        ({"phase": "Succeeded", "outcome": "RecoveredLate"}, True),
        ({"phase": "Cancelled", "outcome": "NotRecovered", "message": "any text"}, False),
    ],
)
def test_a_wait_for_recovery_that_was_given_up_is_recognized(status, has_given_up):
    assert decode_status(**status).has_given_up_recovery is has_given_up


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        (
            "forbidden; grant deploy/rbac-reader.yaml",
            Message("forbidden", remedy="grant deploy/rbac-reader.yaml"),
        ),
        ("the request failed", Message("the request failed")),
    ],
)
def test_the_error_of_a_list_in_a_dump_is_read(stored, expected):
    assert stored_texts.read_list_error(stored) == expected


def test_the_name_of_a_price_book_is_shown_in_the_current_spelling():
    shown = format_price_book("catalogue us-east-1 +0 %, spot assumed")

    assert shown == "catalog us-east-1, spot estimated"
