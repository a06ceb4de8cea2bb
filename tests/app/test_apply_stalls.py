"""A budget shrinks after the plan was made: before apply's check, or before the controller's."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.app.small_dumps import budget, pod
from tests.app.test_apply import THREE, Stage, play
from unmoor.lifecycle.planning.applying import Mode
from unmoor.model.base import JSON


@pytest.mark.parametrize(("when", "left"), [("command 1", 3), ("is Pending", 2)])
def test_r69_nodes_that_would_stall_together_by_now_do_not_all_go(
    tmp_path: Path, when: str, left: int
) -> None:
    async def story(stage: Stage) -> None:
        stage.on = {when: lambda: stage.put(at_least(2))}
        assert "the drain would stall" in str((await stage.apply())[0].reasons)
        assert (len(stage.nodes()), stage.nodes().islower()) == (left, True)

    def at_least(ready: int) -> JSON:
        made = budget("web", 3 - ready)
        return made | {"spec": {"minAvailable": ready, "selector": made["spec"]["selector"]}}

    naked = (pod(f"web-{on}", on, owner="") for on in "abc")
    play(tmp_path, Mode.CONTROLLER, story, (*THREE[:3], *naked, at_least(1)))
