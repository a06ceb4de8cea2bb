"""On the real control plane, the controller's first command is that of ``unmoor plan``."""

from __future__ import annotations

import asyncio

import msgspec
import pytest
from click.testing import CliRunner

from tests.controlplane import ControlPlane
from tests.e2e import test_scenarios
from tests.plans.against_run import act_of
from tests.scenarios import objects
from tests.scenarios.replacing import of_one_zone, switch_on
from tests.scenarios.virtual import NAMESPACE
from unmoor.app.cli import main
from unmoor.lifecycle.planning.document import Plan
from unmoor.model import kinds

pytestmark = pytest.mark.e2e
plane = test_scenarios.plane


async def test_the_first_command_is_the_planned_one(plane: ControlPlane) -> None:
    async with test_scenarios.real_stage(plane) as stage:
        sold = of_one_zone("planned", "m5.large", "m5.xlarge", "m5.4xlarge")
        field = await stage.field("planned", **sold)
        await stage.nodes_up(field, "large-1", "large-2", "large-3", types=("m5.4xlarge",))
        await stage.apply(objects.deployment("web", namespace=field, replicas=5))
        await stage.ready(field, "web", 5)
        await stage.unmoor.stop()
        await switch_on(stage, field)

        line = ["plan", "--kubeconfig", str(plane.kubeconfig), "--namespace", NAMESPACE, "-ojson"]
        result = await asyncio.to_thread(CliRunner().invoke, main, line)
        assert result.exit_code == 0, result.output
        said = msgspec.json.decode(result.stdout, type=Plan).commands[0]

        await stage.unmoor.start()
        found = await stage.eventually("a command", lambda: stage.listed(kinds.DISRUPTIONS))

    done = min(found, key=lambda one: one.order).spec
    run = act_of(done.method, (one.name for one in done.nodes), done.replacements)
    assert run == act_of(said.method, said.nodes, said.replacements)
    assert float(done.saving_per_hour) == pytest.approx(said.saving_per_hour)
    assert {pod for some in done.moves.values() for pod in some} == {one.pod for one in said.moves}
    assert said.moves
