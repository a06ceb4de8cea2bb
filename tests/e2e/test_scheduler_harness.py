"""The scheduler harness tells correct predictions from wrong ones, and cleans up after a case."""

import pytest

from tests.support.conformance.objects import (
    claim,
    container,
    csi_node,
    mounts,
    node,
    pod,
    spread,
    spreads,
    storage_class,
    volume,
)
from tests.support.e2e.scheduler_harness import (
    Prediction,
    PredictionResult,
    SchedulerHarness,
    SchedulingCase,
)
from unmoor.model.core.meta import JSON

pytestmark = [pytest.mark.e2e, pytest.mark.asyncio(loop_scope="module")]


def sized(name: str, cpu: str) -> JSON:
    return node(name, allocatable={"cpu": cpu})


def by_pod(outcomes: list[PredictionResult]) -> dict[str, str | None]:
    return {result.pod.partition("/")[2]: result.bound for result in outcomes}


async def test_pod_binds_only_to_predicted_node(scheduler_harness: SchedulerHarness) -> None:
    cluster = [sized("a", "4"), sized("b", "2"), sized("c", "1"), pod("old", on="b", cpu="1")]
    predictions = [
        Prediction(pod("x", cpu="1"), "b"),
        Prediction(pod("y", cpu="1"), "b"),
        Prediction(pod("z", cpu="5")),
    ]

    correct, incorrect, unschedulable = await scheduler_harness.verify(
        SchedulingCase(cluster, predictions)
    )

    assert [result.is_correct for result in (correct, incorrect, unschedulable)] == [
        True,
        False,
        True,
    ]
    assert ["".join(sorted(result.feasible)) for result in (correct, incorrect, unschedulable)] == [
        "abc",
        "ac",
        "",
    ]
    assert "1 Insufficient cpu, 2 fits, but is not the nominated node" in incorrect.message
    assert str(incorrect).startswith("default/y: predicted b; nowhere: Unschedulable: 0/3 nodes")


async def test_schedulable_pod_predicted_unschedulable_is_reported(
    scheduler_harness: SchedulerHarness,
) -> None:
    (result,) = await scheduler_harness.verify(
        SchedulingCase([sized("a", "1")], [Prediction(pod("x", cpu="1"))])
    )

    assert not result.is_correct
    assert str(result) == "default/x: predicted nowhere; bound to a"


async def test_pod_with_stricter_rule_is_scheduled_last_and_accepted(
    scheduler_harness: SchedulerHarness,
) -> None:
    """Otherwise it would take the capacity of the pod that is predicted to be unschedulable."""
    predictions = [
        Prediction(pod("x", cpu="1"), stricter_rule="fussy"),
        Prediction(pod("y", cpu="1")),
    ]

    results = await scheduler_harness.verify(SchedulingCase([sized("a", "1")], predictions))

    assert [(result.pod, result.bound, result.is_correct) for result in results] == [
        ("default/y", "a", False),
        ("default/x", None, True),
    ]


async def test_predictions_are_checked_in_order(scheduler_harness: SchedulerHarness) -> None:
    """Each placement is feasible only because of the previous one."""
    cluster = [node(name, zone=name) for name in "abc"]
    node_names = ["c", "a", "b", "b", "c", "a"]
    pods = [pod(f"w{index}", labels={"app": "web"}, **spreads(spread())) for index in range(6)]

    results = await scheduler_harness.verify(
        SchedulingCase(cluster, [*map(Prediction, pods, node_names, strict=True)])
    )

    assert [result.bound for result in results] == node_names
    assert [len(result.feasible) for result in results] == [3, 2, 1, 3, 2, 1]


async def test_cases_are_isolated(scheduler_harness: SchedulerHarness) -> None:
    """The same names are reused with opposite predictions."""
    roomy = [sized("a", "4"), storage_class("fast"), claim("data", storage_class="fast")]
    full = [sized("a", "1"), sized("b", "2"), pod("old", on="b", cpu="2")]
    incoming = pod("x", cpu="2", **mounts("data"))

    assert by_pod(
        await scheduler_harness.verify(SchedulingCase(roomy, [Prediction(incoming, "a")]))
    ) == {"x": "a"}
    assert by_pod(await scheduler_harness.verify(SchedulingCase(full, [Prediction(incoming)]))) == {
        "x": None
    }
    assert by_pod(
        await scheduler_harness.verify(SchedulingCase(roomy, [Prediction(incoming, "a")]))
    ) == {"x": "a"}


async def test_pods_waiting_for_volumes_count_as_bound(scheduler_harness: SchedulerHarness) -> None:
    """The second pod shares the first one's PVC; the third binds a free volume."""
    cluster = [node("a", zone="1"), node("b", zone="2"), storage_class("fast")]
    cluster += [storage_class("local", node_pool="kubernetes.io/no-provisioner")]
    cluster += [claim("data", storage_class="fast"), claim("disk", storage_class="local")]
    cluster += [volume("v", zone="1", storage_class="local")]
    predictions = [
        Prediction(pod("x", **mounts("data")), "b"),
        Prediction(pod("y", **mounts("data")), "b"),
        Prediction(pod("z", **mounts("disk")), "a"),
        Prediction(pod("w", **mounts("data", "disk"))),
    ]

    results = await scheduler_harness.verify(SchedulingCase(cluster, predictions))

    assert by_pod(results) == {"x": "b", "y": "b", "z": "a", "w": None}


async def test_ephemeral_volumes_count_toward_limit(scheduler_harness: SchedulerHarness) -> None:
    template = {"spec": claim("", storage_class="fast")["spec"]}
    ephemeral: JSON = {"volumes": [{"name": "tmp", "ephemeral": {"volumeClaimTemplate": template}}]}
    cluster = [node("a"), csi_node("a", count=2), storage_class("fast")]
    predictions = [
        Prediction(pod("x", **ephemeral), "a"),
        Prediction(pod("y", **ephemeral), "a"),
        Prediction(pod("z", **ephemeral)),
    ]

    results = await scheduler_harness.verify(SchedulingCase(cluster, predictions))

    assert by_pod(results) == {"x": "a", "y": "a", "z": None}


async def test_invalid_pod_fails_case(scheduler_harness: SchedulerHarness) -> None:
    invalid = pod("x", containers=[container(cpu="-1")])

    with pytest.raises(RuntimeError, match="must be greater than or equal to 0"):
        await scheduler_harness.verify(SchedulingCase([node("a")], [Prediction(invalid, "a")]))
    assert by_pod(
        await scheduler_harness.verify(SchedulingCase([node("a")], [Prediction(pod("x"), "a")]))
    ) == {"x": "a"}
