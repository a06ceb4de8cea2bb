"""``unmoor apply`` is interrupted and run again, in virtual time."""

from pathlib import Path

import pytest

from tests.support.app.apply_runner import ApplyHarness, both_modes, run_scenario
from tests.support.app.node_group_dumps import node, pod, protected_node
from tests.support.app.runner_resume import WITHOUT_PDB, apply_until_write, count_ready
from unmoor.analysis.apply.next_action import ApplyMode
from unmoor.model import kinds, names
from unmoor.runtime.middleware import ApiCall
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.node.kubelet import READY, KubeletDelays

DIRECT_WRITES = 10
"""For each of two nodes: cordon, record, evict, remove the record, delete."""


def apply_annotations(harness: ApplyHarness) -> set[str]:
    keys = {key for obj in harness.view.sorted(kinds.NODES) for key in obj.metadata.annotations}
    return keys & {names.CORDONED, names.MOVED}


@pytest.mark.parametrize(
    ("mode", "writes", "is_killed"),
    [
        (ApplyMode.CONTROLLER, 1, True),
        *((ApplyMode.DIRECT, n, True) for n in range(1, DIRECT_WRITES + 2)),
        *((ApplyMode.DIRECT, n, False) for n in (1, 4)),  # Ctrl-C after a cordon, after an eviction
    ],
)
def test_second_run_finishes_safely_after_any_write(
    tmp_path: Path, mode: ApplyMode, writes: int, *, is_killed: bool
) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        disruptive: list[tuple[str, int, int]] = []

        def before(call: ApiCall) -> None:
            if call.verb == "delete" or call.subresource == "eviction":
                name = call.ref.name
                disruptive.append((name, count_ready(harness), len(harness.view.pods_on(name))))

        harness.target.api = ApiGate(harness.target.api, before=before)
        harness.env.kubelets.delays = KubeletDelays(start_s=(60, 60))
        assert await apply_until_write(harness, mode, writes, is_killed=is_killed) is (
            writes <= DIRECT_WRITES
        )
        (result,) = await harness.apply()
        assert not result.has_stopped, result.reasons
        assert (harness.nodes(), count_ready(harness), apply_annotations(harness)) == (
            "a",
            2,
            set(),
        )
        assert len(harness.server.list(kinds.DISRUPTIONS).items) == (mode is ApplyMode.CONTROLLER)
        if mode is ApplyMode.DIRECT:  # each is removed once, with all pods ready and the node empty
            assert sorted(disruptive) == [(name, 2, 0) for name in ("b", "c", "web-0", "web-1")]

    run_scenario(tmp_path, mode, scenario, WITHOUT_PDB)


@both_modes
def test_second_run_stops_if_moved_pods_never_recover(tmp_path: Path, mode: ApplyMode) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        await apply_until_write(harness, mode, 3)
        (result,) = await harness.apply()
        assert "waiting for moved pods to become ready" in result.reasons[0]
        if mode is ApplyMode.DIRECT:
            assert harness.nodes() == "ab"
            assert f"kubectl annotate node b {names.MOVED}-" in result.reasons[-1]
            annotate(harness, "b", {names.MOVED: None})
            assert await harness.states() == ["done"]

    failing = pod("web-0", "b")
    failing["metadata"]["annotations"] = {READY: "false"}
    run_scenario(tmp_path, mode, scenario, (protected_node("a"), node("b"), failing))


def annotate(harness: ApplyHarness, name: str, annotations: dict[str, str | None]) -> None:
    harness.server.patch(kinds.NODES.ref(name), {"metadata": {"annotations": annotations}})


def test_leftovers_of_killed_run_are_reported_and_cleaned_up(tmp_path: Path) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        first, second = harness.plan.commands[0].nodes
        await apply_until_write(harness, ApplyMode.DIRECT, 3)
        annotate(harness, first, {names.SCALE_DOWN_DISABLED: "true"})
        assert "kubectl uncordon b c" in (await harness.apply())[0].reasons[-1]
        assert apply_annotations(harness) == {names.CORDONED, names.MOVED}
        for name in (first, second):
            harness.cordon(name, to=False)
        await harness.make_plan()
        assert (await harness.states(), harness.nodes(), apply_annotations(harness)) == (
            ["done"],
            f"a{first}",
            set(),
        )

    run_scenario(tmp_path, ApplyMode.DIRECT, scenario, WITHOUT_PDB)


def test_malformed_moved_annotation_is_rejected(tmp_path: Path) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        annotate(harness, "b", {names.MOVED: "[1]"})
        assert f"{names.MOVED} is '[1]'" in (await harness.apply())[0].reasons[0]
        assert not harness.writes

    run_scenario(tmp_path, ApplyMode.DIRECT, scenario)
