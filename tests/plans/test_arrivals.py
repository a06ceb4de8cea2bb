"""Pending pods and starting machines in a plan, on awkward input."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.app import small_dumps
from tests.app.small_dumps import written
from tests.app.survey.dumps import NOW, POOLED, ROOM, claimed, node, obj, pod, pool, surveyed, true
from tests.plans.against_run import Trial
from tests.plans.dumps import planned, random_dump
from unmoor.app.plan_view import sentences
from unmoor.lifecycle.planning.arrivals import ORDERS_MAX, Arrivals
from unmoor.lifecycle.planning.caches import Caches
from unmoor.lifecycle.planning.document import Plan
from unmoor.lifecycle.planning.projection import Projection
from unmoor.model import kinds, names
from unmoor.model.base import JSON

KEYS = (names.INSTANCE_TYPE, names.CAPACITY_TYPE)
SPEC = {"requirements": [{"key": key, "operator": "In", "values": [POOLED[key]]} for key in KEYS]}
FULL = (*claimed("a"), pod("p", "a", {"karpenter.sh/do-not-disrupt": "true"}, cpu="7"))
POOL = pool(SPEC, consolidateAfter="0s")
LAUNCHED = {"providerID": "aws:///z/s", "conditions": true("Launched"), "allocatable": ROOM}


def pending(name: str = "q", **spec: Any) -> JSON:
    condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
    status = {"phase": "Pending", "conditions": [condition]}
    return pod(name, "", cpu="6", **spec) | {"status": status}


def starting(name: str = "s", **status: Any) -> JSON:
    meta = {"labels": POOLED, "creationTimestamp": NOW, "uid": name}
    return obj("NodeClaim", name, meta, spec=SPEC, status=status)


def homes(directory: Path, *items: JSON, at: str = "") -> list[str]:
    """Where pending pods are bound, in a plan that has no node to remove."""
    plan = planned(written(directory, *FULL, *items), "--steps=3", f"--at={at}")
    assert plan["commands"] == []
    return [one["to"] for arrival in plan["arrivals"] for one in arrival["bound"]]


@pytest.mark.parametrize("machines", [[], [starting("s", **LAUNCHED)]])
@pytest.mark.parametrize("key", ["beta.kubernetes.io/arch", "topology.ebs.csi.aws.com/zone"])
def test_a_new_node_has_the_older_labels_too(
    tmp_path: Path, key: str, machines: list[JSON]
) -> None:
    choosy = pending(nodeSelector={key: POOLED[names.normalised(key)]})
    assert homes(tmp_path, POOL, choosy, *machines) == ["new-0"]


def test_a_starting_node_gets_its_devices_and_is_not_removed_as_empty(tmp_path: Path) -> None:
    gpu, needy = {"nvidia.com/gpu": "1"}, pending()
    needy["spec"]["containers"][0]["resources"]["requests"] |= gpu
    claim = starting("s", **LAUNCHED | {"allocatable": ROOM | gpu})
    assert homes(tmp_path, POOL, needy, claim, node("s", POOLED)) == ["s"]


def test_no_second_machine_is_ordered_while_the_csi_driver_starts(tmp_path: Path) -> None:
    choosy = pending(nodeSelector={"topology.ebs.csi.aws.com/zone": POOLED[names.ZONE]})
    registered = node("s", POOLED | {names.REGISTERED: names.TRUE})
    assert homes(tmp_path, POOL, choosy, starting("s", **LAUNCHED), registered) == ["s"]


def test_no_machine_is_ordered_beyond_the_node_limit(tmp_path: Path) -> None:
    limited = POOL | {"spec": POOL["spec"] | {"limits": {"nodes": "2"}}}
    assert homes(tmp_path, limited, *map(pending, "qrs")) == ["new-0"]


@pytest.mark.parametrize(("least", "expected"), [(1, ["new-0"]), (2, [])])
def test_no_machine_is_ordered_below_min_values(
    tmp_path: Path, least: int, expected: list[str]
) -> None:
    types, capacity = SPEC["requirements"]
    flexible = {**types, "values": [*types["values"], "m5.large"], "minValues": least}
    assert homes(tmp_path, pool({"requirements": [flexible, capacity]}), pending()) == expected


def test_a_new_node_takes_no_name_that_is_in_use(tmp_path: Path) -> None:
    assert homes(tmp_path, POOL, pending(), starting("a"), pod("lost", "new-0")) == ["new-1"]


def test_a_later_time_does_not_make_a_starting_machine_stuck(tmp_path: Path) -> None:
    assert homes(tmp_path, POOL, pending(), starting(), at="+2d") == ["new-0"]


def test_machines_are_not_ordered_for_one_pod_without_end() -> None:
    survey = surveyed(POOL, pending())
    world = Projection(survey.store, survey.moment)
    arrivals, ordered = Arrivals(world, Caches()), 0
    for _ in range(ORDERS_MAX + 2):
        arrivals.admit(0)
        for machine in world.sorted(kinds.MACHINES):
            world.drop(machine)
            ordered += 1
    assert ordered == ORDERS_MAX


def test_without_a_command_the_headline_tells_of_new_nodes(tmp_path: Path) -> None:
    plan = msgspec.convert(planned(written(tmp_path, POOL, *FULL, pending())), Plan)
    assert sentences.headline(plan) == (
        "No command: the cluster keeps its 1 node and gets 1 more. "
        "Uses us-east-1 prices, not those of the cluster's region."
    )


def test_a_machine_that_has_drifted_before_its_launch_is_rolled(tmp_path: Path) -> None:
    found = Trial(
        small_dumps.surveyed(tmp_path, *random_dump(3029)), is_bound=True, is_warm=False
    ).compare()
    assert [one.method for one in found.planned] == ["drift"]
    assert found.is_equal
