"""``plan``, ``explain``, ``check`` and ``sim replay`` agree on what a PDB allows."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.support.app.node_group_dumps import (
    CREATED_AT,
    load_snapshot,
    node,
    pdb,
    pod,
    protected_node,
    write_dump,
)
from unmoor.app.cli import main
from unmoor.model.core.meta import JSON
from unmoor.sim import virtual_time
from unmoor.sim.replay.run import ReplayScenario, replay

NODES = (protected_node("a"), node("b"))
NO_SCALE = "jobs.batch does not implement the scale subresource"


def run(directory: Path, objects: tuple[JSON, ...], *args: str) -> str:
    dump = str(write_dump(directory, *objects))
    return " ".join(CliRunner().invoke(main, [*args, "--from", dump]).stdout.split())


def count_planned(directory: Path, objects: tuple[JSON, ...], *args: str) -> int:
    return len(json.loads(run(directory, objects, "plan", "-o", "json", *args))["commands"])


def count_replayed(directory: Path, objects: tuple[JSON, ...]) -> int:
    scenario = ReplayScenario(hours=0.05, churn=0)
    return virtual_time.run(replay(load_snapshot(directory, *objects), scenario)).stats.evictions


def unscalable(api_version: str, kind: str, message: str) -> tuple[JSON, ...]:
    owned, budget = pod("web-0", "b", owner=kind), pdb("web", 1)
    owned["metadata"]["ownerReferences"][0]["apiVersion"] = api_version
    failure = {"type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed"}
    failure |= {"message": message, "lastTransitionTime": CREATED_AT}
    budget["status"] = {"disruptionsAllowed": 0, "conditions": [failure] if message else []}
    return (*NODES, owned, budget)


@pytest.mark.parametrize(
    ("api_version", "kind", "message"),
    [("batch/v1", "Job", NO_SCALE), ("batch/v1", "Job", ""), ("x.io/v1", "Task", "no scale")],
)
def test_pdb_over_owner_without_scale(
    tmp_path: Path, api_version: str, kind: str, message: str
) -> None:
    objects = unscalable(api_version, kind, message)

    for args in (("explain", "node/b"), ("explain", "pod/default/web-0"), ("check",)):
        output = run(tmp_path, objects, *args)
        assert f"cannot be computed ({message or NO_SCALE})" in output
        assert "use an integer minAvailable" in output
    assert count_planned(tmp_path, objects) == count_replayed(tmp_path, objects) == 0


def test_only_the_advised_change_unblocks_a_failed_pdb(tmp_path: Path) -> None:
    objects, spec = unscalable("batch/v1", "Job", NO_SCALE), "--set=pdb/default/web.spec"
    integer = (f"{spec}.maxUnavailable=null", f"{spec}.minAvailable=0")

    assert count_planned(tmp_path, objects, f"{spec}.maxUnavailable=100%") == 0
    assert count_planned(tmp_path, objects, *integer) == 1


@pytest.mark.parametrize("phase", ["Running", "Pending"])
@pytest.mark.parametrize(("ready_on", "commands"), [("a", 1), ("b", 0)])
def test_unready_pod_may_go_unless_a_ready_one_blocks(
    tmp_path: Path, phase: str, ready_on: str, commands: int
) -> None:
    status = {"phase": phase, "conditions": [{"type": "Ready", "status": "False"}]}
    budget = pdb("web", 1)
    budget["status"] = {"currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 2}
    objects = (*NODES, pod("web-0", "b") | {"status": status}, pod("web-1", ready_on), budget)

    assert count_planned(tmp_path, objects) == commands
