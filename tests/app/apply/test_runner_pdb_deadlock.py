"""A PDB tightens after planning, before apply's or the controller's validation."""

from pathlib import Path

import pytest

from tests.support.app.apply_runner import THREE_NODES, ApplyHarness, run_scenario
from tests.support.app.node_group_dumps import pdb, pod
from unmoor.analysis.apply.next_action import ApplyMode
from unmoor.model.core.meta import JSON


@pytest.mark.parametrize(("trigger", "remaining"), [("command 1", 3), ("is Pending", 2)])
def test_nodes_that_would_deadlock_on_pdb_are_not_all_removed(
    tmp_path: Path, trigger: str, remaining: int
) -> None:
    """Covers R69."""

    async def scenario(harness: ApplyHarness) -> None:
        harness.hooks = {trigger: lambda: harness.put(min_available_pdb(2))}
        assert "the drain would stall" in str((await harness.apply())[0].reasons)
        assert (len(harness.nodes()), harness.nodes().islower()) == (remaining, True)

    def min_available_pdb(ready: int) -> JSON:
        body = pdb("web", 3 - ready)
        return body | {"spec": {"minAvailable": ready, "selector": body["spec"]["selector"]}}

    bare_pods = (pod(f"web-{node_name}", node_name, owner="") for node_name in "abc")
    run_scenario(
        tmp_path,
        ApplyMode.CONTROLLER,
        scenario,
        (*THREE_NODES[:3], *bare_pods, min_available_pdb(1)),
    )
