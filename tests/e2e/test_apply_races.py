"""``unmoor apply`` with concurrent runs, a busy controller and interdependent pods."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.support.app.apply_runner import OVERSIZED_NODE, ApplyHarness, both_modes, run_scenario
from tests.support.app.node_group_dumps import node, pdb, pod, pod_affinity, protected_node
from tests.support.app.runner_resume import WITHOUT_PDB, apply_until_write, count_ready
from unmoor.analysis.apply.next_action import ApplyMode
from unmoor.analysis.plan.schema import PlanDocument
from unmoor.app.apply.runner import PlanRunner
from unmoor.model import kinds, names
from unmoor.runtime.middleware import ApiCall
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.node.kubelet import READY, KubeletDelays

pytestmark = pytest.mark.e2e


def split(plan: PlanDocument, nodes: str) -> PlanDocument:
    """Split the plan's only command into one command per node."""
    (command,) = plan.commands
    refs = {ref.name: ref for ref in command.node_refs}
    commands = (replace(command, nodes=(name,), node_refs=(refs[name],)) for name in nodes)
    return replace(plan, commands=tuple(commands))


@both_modes
def test_command_that_would_leave_pod_pending_is_rejected(tmp_path: Path, mode: ApplyMode) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        harness.cordon("d", to=False)
        await harness.env.clock.sleep(5)
        (result,) = await harness.apply()
        assert "web-0 would stay Pending" in str(result.reasons)
        assert not harness.writes

    small = protected_node("d")
    small["spec"]["unschedulable"] = True
    pods = (
        pod("db-0", "b"),
        pod("web-0", "b", "2", affinity=pod_affinity("db")),
        pod("x-0", "c", "13"),
    )
    run_scenario(
        tmp_path,
        mode,
        scenario,
        (small, node("b", "m5.4xlarge"), protected_node("c", "m5.4xlarge"), *pods),
    )


@pytest.mark.parametrize(
    ("pairs", "remaining"), [(["bc"], "a"), (["cb"], "a"), (["bc", "cb"], "abc")]
)
def test_pod_is_not_evicted_before_its_affinity_peer(
    tmp_path: Path, pairs: list[str], remaining: str
) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        (result,) = await harness.apply()
        assert (harness.nodes(), bool(harness.writes)) == (remaining, remaining == "a"), (
            result.reasons
        )

    objects = [protected_node("a"), node("b"), node("c")]
    objects[0]["metadata"]["labels"][names.ZONE] = "us-east-1b"
    for pair in pairs:
        objects += [pod(f"web{pair}-0", pair[0], affinity=pod_affinity(f"db{pair}", names.ZONE))]
        objects += [pod(f"db{pair}-0", pair[1])]
    run_scenario(tmp_path, ApplyMode.DIRECT, scenario, tuple(objects))


@pytest.mark.parametrize(
    ("mode", "plans", "delay_s"),
    [
        (ApplyMode.DIRECT, ("b", "c"), 0),
        (ApplyMode.DIRECT, ("b", "c"), 20),
        (ApplyMode.DIRECT, ("bc", "bc"), 20),
        (ApplyMode.CONTROLLER, ("b", "c"), 0),
    ],
)
def test_concurrent_runs_keep_one_pod_ready(
    tmp_path: Path, mode: ApplyMode, plans: tuple[str, str], delay_s: int
) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        harness.env.kubelets.delays = KubeletDelays(start_s=(40, 40))
        for name in "bc":  # user cordons, without unmoor's annotation
            harness.cordon(name)

        async def apply(nodes: str, after_s: int) -> None:
            await harness.env.clock.sleep(after_s)
            await PlanRunner(harness.target, split(harness.plan, nodes), mode).apply(1800)

        runs = asyncio.gather(apply(plans[0], 0), apply(plans[1], delay_s))
        while not runs.done():
            assert count_ready(harness)
            await harness.env.clock.sleep(5)
        await runs
        await harness.apply()
        assert harness.nodes() == "a"

    run_scenario(tmp_path, mode, scenario, WITHOUT_PDB)


def test_apply_waits_for_pods_moved_by_larger_command(tmp_path: Path) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        await apply_until_write(harness, ApplyMode.CONTROLLER, 1)
        harness.plan = split(harness.plan, "b")
        assert "timed out waiting for moved pods to become ready" in str(
            (await harness.apply())[0].reasons
        )

    failing = pod("db-0", "b")
    failing["metadata"]["annotations"] = {READY: "false"}
    run_scenario(tmp_path, ApplyMode.CONTROLLER, scenario, (*WITHOUT_PDB, failing))


def test_pdb_timeout_restarts_after_waiting_for_another_command(tmp_path: Path) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        harness.env.kubelets.delays = KubeletDelays(start_s=(120, 120))
        harness.plan, second = split(harness.plan, "b"), split(harness.plan, "c")
        await apply_until_write(harness, ApplyMode.CONTROLLER, 1)
        harness.plan = second
        harness.put(pdb("db", 0))
        harness.hooks = {
            "default/db": lambda: harness.server.delete(kinds.PDBS.ref("db", "default"))
        }
        assert await harness.states() == ["done"]

    run_scenario(tmp_path, ApplyMode.CONTROLLER, scenario, (*WITHOUT_PDB, pod("db-0", "c")))


def test_finished_command_stays_done_when_node_name_is_reused(tmp_path: Path) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        assert await harness.states() == ["done"]
        harness.put(node("b", uid="other") | {"spec": {}})
        assert (await harness.states(), harness.nodes()) == (["already-done"], "ab")

    run_scenario(tmp_path, ApplyMode.CONTROLLER, scenario)


def test_replacement_without_offering_is_rejected(tmp_path: Path) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        (command,) = harness.plan.commands
        unconstrained = replace(command.replacements[0], instance_types=())
        harness.plan = replace(
            harness.plan, commands=(replace(command, replacements=(unconstrained,)),)
        )
        assert (await harness.states(), harness.writes) == (["refused"], [])

    run_scenario(tmp_path, ApplyMode.CONTROLLER, scenario, OVERSIZED_NODE)


@both_modes
def test_a_rejected_write_is_not_reported_as_possibly_done(tmp_path: Path, mode: ApplyMode) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        harness.forbidden = {("create", "Disruption"), ("delete", "Node")}
        (result,) = await harness.apply()
        assert (result.state, result.disruption) == ("failed", "")
        assert [note for note in result.notes if "uncordoned" not in note] == []

    run_scenario(tmp_path, mode, scenario)


def test_concurrent_deletion_of_drained_node_is_tolerated(tmp_path: Path) -> None:
    async def scenario(harness: ApplyHarness) -> None:
        def before(call: ApiCall) -> None:
            if call.verb == "delete":
                harness.server.delete(call.ref)

        harness.target.api = ApiGate(harness.target.api, before=before)
        (result,) = await harness.apply()
        assert (result.state, str(result.notes).count("KEEPS RUNNING")) == ("done", 2)

    run_scenario(tmp_path, ApplyMode.DIRECT, scenario)
