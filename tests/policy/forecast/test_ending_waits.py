"""The alert before a wait ends, on a due node, in a command and in Karpenter's drain."""

import msgspec
import pytest

from tests.support.builders import moment, node, pdb
from tests.support.policy.tables import (
    ago,
    build_view,
    claim_with_period,
    command,
    edit,
    replica,
    stateful_set,
)
from unmoor.drain.clients.waits import Wait
from unmoor.model import names
from unmoor.model.moment import HOUR, MINUTE, rfc3339
from unmoor.policy.forecast import ending_waits

PENDING = {"is_ready": False, "since_s": 5 * MINUTE}
STUCK = [
    stateful_set(5),
    *(replica(f"web-{index}", 200 * HOUR, kind="StatefulSet") for index in range(4)),
    replica("web-4", 200 * HOUR, kind="StatefulSet", **PENDING),
]
"""One member has just become unready, so the floor needs the pod on the node a."""


def waiting(age_s, fields=None, **wait):
    stored = {"StatefulSet shop/web": Wait(ago(age_s), **wait)}
    annotations = {names.WAITING_FOR: msgspec.json.encode(stored).decode()}
    return node("a", annotations=annotations, **fields or {})


def in_command(age_s, method="drift"):
    return [waiting(age_s, {"disruption": "now"}), command(method=method, nodes=("a",))]


def in_karpenters_drain(age_s, left_s=None):
    tainted = {"taints": [{"key": names.KARPENTER_DISRUPTED, "effect": "NoSchedule"}]}
    drained = edit(waiting(age_s, asked_at=ago(5), is_held=True), spec=tainted)
    if left_s is None:
        return [drained]
    end = {names.KARPENTER_TERMINATION_TIME: rfc3339(ago(-left_s))}
    return [drained, edit(claim_with_period("1h"), metadata={"annotations": end})]


@pytest.mark.parametrize(
    ("objects", "settings", "is_ending"),
    [
        pytest.param([], {}, False, id="no wait"),
        pytest.param([waiting(64 * HOUR)], {}, False, id="due, eight of 72 hours left"),
        pytest.param([waiting(65 * HOUR)], {}, True, id="due, seven hours left"),
        pytest.param([waiting(65 * HOUR)], {"unmoor.maxWait": "Never"}, False, id="no limit"),
        pytest.param([waiting(65 * HOUR), pdb(allowed=0)], {}, False, id="a PDB holds the pod"),
        pytest.param([waiting(40 * MINUTE), claim_with_period()], {}, False, id="far hard end"),
        pytest.param([waiting(55 * MINUTE), claim_with_period()], {}, True, id="near hard end"),
        pytest.param(in_command(HOUR), {}, False, id="command"),
        pytest.param(in_command(65 * HOUR), {}, True, id="command, seven hours left"),
        pytest.param(in_command(65 * HOUR, "consolidation"), {}, False, id="consolidation"),
        pytest.param(in_karpenters_drain(HOUR), {}, False, id="Karpenter"),
        pytest.param(in_karpenters_drain(65 * HOUR), {}, True, id="Karpenter, seven hours left"),
        pytest.param(in_karpenters_drain(MINUTE, 20 * MINUTE), {}, False, id="Karpenter, far end"),
        pytest.param(in_karpenters_drain(MINUTE, 5 * MINUTE), {}, True, id="Karpenter, near end"),
    ],
)
def test_the_alert_precedes_the_end_of_a_wait(objects, settings, is_ending):
    view = build_view([STUCK, objects], {"settings": settings, "identity": {"has_webhook": True}})

    assert ending_waits.list_nodes(view, moment()) == (["a"] if is_ending else [])
