"""On the real control plane, the controller's first command is that of ``unmoor plan``."""

import asyncio

import msgspec
import pytest
from click.testing import CliRunner

from tests.support.analysis.plan_vs_run import summarize_command
from tests.support.controlplane import ControlPlane
from tests.support.e2e import scenarios
from tests.support.scenarios import objects
from tests.support.scenarios.disruption import enable_consolidation, single_zone_spec
from tests.support.scenarios.virtual_cluster import NAMESPACE
from unmoor.analysis.plan.schema import PlanDocument
from unmoor.app.cli import main
from unmoor.model import kinds

pytestmark = pytest.mark.e2e
plane = scenarios.plane


async def test_the_first_command_is_the_planned_one(plane: ControlPlane) -> None:
    async with scenarios.real_scenario_env(plane) as stage:
        node_pool_spec = single_zone_spec("planned", "m5.large", "m5.xlarge", "m5.4xlarge")
        namespace = await stage.create_pool("planned", **node_pool_spec)
        await stage.create_nodes(namespace, "large-1", "large-2", "large-3", types=("m5.4xlarge",))
        await stage.apply(objects.deployment("web", namespace=namespace, replicas=5))
        await stage.wait_for_pods(namespace, "web", 5)
        await stage.unmoor.stop()
        await enable_consolidation(stage, namespace)

        args = ["plan", "--kubeconfig", str(plane.kubeconfig), "--namespace", NAMESPACE, "-ojson"]
        result = await asyncio.to_thread(CliRunner().invoke, main, args)
        assert result.exit_code == 0, result.output
        planned = msgspec.json.decode(result.stdout, type=PlanDocument).commands[0]

        await stage.unmoor.start()
        disruptions = await stage.eventually(
            "a command", lambda: stage.list_objects(kinds.DISRUPTIONS)
        )

    executed = min(disruptions, key=lambda item: item.sort_key).spec
    run = summarize_command(
        executed.method, (item.name for item in executed.nodes), executed.replacements
    )
    assert run == summarize_command(planned.method, planned.nodes, planned.replacements)
    assert float(executed.saving_per_hour) == pytest.approx(planned.saving_per_hour)
    assert {pod for pods in executed.moves.values() for pod in pods} == {
        item.pod for item in planned.moves
    }
    assert planned.moves
