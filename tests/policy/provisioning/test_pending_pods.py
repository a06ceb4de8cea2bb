"""Tests which pods need new capacity."""

from typing import Any

import pytest

from tests.support import builders
from tests.support.builders import make_view, moment, node, node_claim
from tests.support.lifecycle.pending_pods import pending_pod
from unmoor.model import names
from unmoor.policy.provisioning import pending_pods
from unmoor.steps.verdict import Reason

DELETED_NODE = node(deleted_at=builders.NOW)
OPTS_OUT = {"key": names.NODE_POOL, "operator": "DoesNotExist"}
ELSEWHERE = {"key": "team", "operator": "In", "values": ["shop"]}


def owned_by(kind: str) -> dict[str, Any]:
    return {
        "owners": [
            {"kind": kind, "name": "x", "uid": "u", "apiVersion": "apps/v1", "controller": True}
        ]
    }


def required(*terms: tuple[dict[str, Any], ...]) -> dict[str, Any]:
    listed = [{"matchExpressions": list(term)} for term in terms]
    affinity = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": listed}}
    return {"spec": {"affinity": {"nodeAffinity": affinity}}}


@pytest.mark.parametrize(
    ("overrides", "expected"),
    [
        ({}, ""),
        ({"status": {"conditions": []}}, "has not marked it Unschedulable"),
        ({"status": {"nominatedNodeName": "stays"}}, "nominated it to node stays"),
        ({"status": {"nominatedNodeName": "goes"}}, ""),
        ({"status": {"nominatedNodeName": "gone"}}, ""),
        ({"spec": {"schedulingGates": [{"name": "example.org/wait"}]}}, "gate example.org/wait"),
        ({"spec": {"schedulerName": "batch-scheduler"}}, ""),
        (
            {"spec": {"schedulerName": "batch-scheduler"}, "status": {"conditions": []}},
            "has not marked it Unschedulable",
        ),
        ({"status": {"phase": "Failed"}}, "deleted or finished"),
        (owned_by("DaemonSet"), "a DaemonSet or static pod"),
        (owned_by("Node"), "a DaemonSet or static pod"),
        (required((OPTS_OUT,)), "without the label"),
        (required((OPTS_OUT,), (ELSEWHERE,)), ""),
        (required((ELSEWHERE, OPTS_OUT), (OPTS_OUT,)), "without the label"),
    ],
)
def test_provisionable_unbound_pods(overrides: dict[str, Any], expected: str) -> None:
    pod = pending_pod(**overrides)
    view = make_view(pod, node("stays"), node("goes", deleted_at=builders.NOW))
    reason = pending_pods.check_provisionable(view, pod)

    assert expected in reason
    assert bool(expected) == bool(reason)
    pending = pending_pods.get_pending_pods(view, moment()).unschedulable
    assert pending == (() if expected else (pod,))


def test_skipped_pod_gets_verdict() -> None:
    pod = pending_pod(**required((OPTS_OUT,)))
    result = pending_pods.get_pending_pods(make_view(pod), moment())

    assert [verdict.reason for verdict in result.verdicts] == [Reason.NOT_PROVISIONABLE]
    assert "pod shop/web-1" in result.verdicts[0].message


@pytest.mark.parametrize(
    ("objects", "overrides", "counts"),
    [
        pytest.param([DELETED_NODE, node_claim()], {}, True, id="its node goes"),
        pytest.param(
            [node(), node_claim(deleted_at=builders.NOW)], {}, True, id="its machine is deleted"
        ),
        pytest.param([node(), node_claim()], {}, False, id="its node stays"),
        pytest.param(
            [node(deleted_at=builders.NOW, is_ours=False)], {}, False, id="the node is not ours"
        ),
        pytest.param([DELETED_NODE, node_claim()], {"owners": []}, False, id="bare pod"),
        pytest.param(
            [DELETED_NODE, node_claim()], owned_by("DaemonSet"), False, id="of a DaemonSet"
        ),
        pytest.param([DELETED_NODE, node_claim()], owned_by("Node"), False, id="static"),
        pytest.param(
            [DELETED_NODE, node_claim()], {"status": {"phase": "Succeeded"}}, False, id="finished"
        ),
    ],
)
def test_displaced_pods(objects: list[Any], overrides: dict[str, Any], *, counts: bool) -> None:
    pod = pending_pod(on="a", **overrides)
    result = pending_pods.get_pending_pods(make_view(*objects, pod), moment())

    assert result.displaced == ((pod,) if counts else ())
    assert result.pods == result.displaced


@pytest.mark.parametrize(
    ("objects", "expected"),
    [
        pytest.param([DELETED_NODE, node_claim()], False, id="ours"),
        pytest.param([node(deleted_at=builders.NOW, is_ours=False)], True, id="not ours"),
        pytest.param(
            [node(), node_claim(is_ours=False, deleted_at=builders.NOW)], True, id="machine"
        ),
        pytest.param([node(is_ours=False)], False, id="it stays"),
    ],
)
def test_unmanaged_deleted_nodes(objects: list[Any], *, expected: bool) -> None:
    view = make_view(*objects)

    assert pending_pods.get_unmanaged_deleted_nodes(view) == frozenset(("a",) if expected else ())


def test_terminating_pod_is_not_displaced() -> None:
    pod = builders.pod(gone_by=builders.at(20))
    result = pending_pods.get_pending_pods(make_view(DELETED_NODE, node_claim(), pod), moment())

    assert result.pods == ()


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({}, ""),
        (
            {
                "affinity": {
                    "podAntiAffinity": {
                        "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1}]
                    }
                }
            },
            "preferred pod anti-affinity",
        ),
        (
            {
                "topologySpreadConstraints": [
                    {"topologyKey": "zone", "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}
                ]
            },
            "spread over zone",
        ),
        (
            {
                "topologySpreadConstraints": [
                    {"topologyKey": "zone", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
                ]
            },
            "",
        ),
    ],
)
def test_preferences_that_hinder_consolidation(spec: dict[str, Any], expected: str) -> None:
    message = pending_pods.describe_consolidation_hindrance(pending_pod(spec=spec))

    assert expected in message
    assert bool(expected) == bool(message)
