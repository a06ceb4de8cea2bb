"""Every named fault can be selected, occurs and is reported."""

import asyncio
from random import Random

import pytest

from unmoor.app.bundled import find_example
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model.kinds import NODES
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim import fault_catalog, fixtures, virtual_time
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.fault_catalog import (
    CALL_FAULTS,
    FAULT_DESCRIPTIONS,
    PERIODIC_FAULTS,
    FaultInjector,
    resolve_faults,
)
from unmoor.sim.manifests import seed
from unmoor.sim.manifests.reader import read_manifests

BOOT_S = 120.0
LONG_S = 3 * 3600.0
LAUNCHES = 12
MIN_OCCURRENCES = 6


def test_groups_expand_to_their_faults_in_catalog_order() -> None:
    assert resolve_faults(["node-dies"]) == ("node-dies",)
    assert resolve_faults(["server", "node"]) == ("node-dies", "node-silent", "server-restart")
    assert resolve_faults(["all"]) == tuple(FAULT_DESCRIPTIONS)
    assert resolve_faults([]) == ()
    with pytest.raises(KeyError, match="nodes"):
        resolve_faults(["api", "nodes"])


def test_faults_that_target_the_controller_are_identified() -> None:
    outside = [name for name in FAULT_DESCRIPTIONS if not fault_catalog.targets_controller(name)]

    assert outside == ["node-dies", "node-silent", "server-restart"]


def run_with_faults(names: tuple[str, ...], seconds: float) -> tuple[dict[str, int], list[str]]:
    """Return the fault counts and the reported messages."""
    messages: list[str] = []

    async def main() -> dict[str, int]:
        types = {instance_type.name: instance_type for instance_type in ec2_types()}
        env = Environment(1, cloud=SimulatedCloud, types=types)
        await seed.seed_cluster(
            env.server,
            read_manifests(find_example("v1alpha5")),
            cluster="sim",
        )
        injector = FaultInjector(names, env, Random(1), messages.append)
        process = injector.process = ControllerProcess(
            env,
            OperatorOptions(),
            api=injector.wrap_api(env.api),
            cloud=injector.wrap_cloud(env.cloud),
        )
        async with env:
            await process.start()
            await env.clock.sleep(BOOT_S)
            assert injector.counts() == {}, "nothing happens before it runs"
            task = asyncio.create_task(injector.run())
            await env.clock.sleep(2 * fault_catalog.WARM_UP_S)
            for number in range(LAUNCHES):
                ref, body = fixtures.machine(
                    f"late-{number}", "general", cluster="sim", types=("m5.large",)
                )
                await env.api.create(ref, body)
            await env.clock.sleep(seconds / 2)
            for node in env.server.list(NODES).items:
                await env.api.delete(NODES.ref(node["metadata"]["name"]))
            await env.clock.sleep(seconds / 2)
            assert not task.done()
            task.cancel()
            await process.kill()
        return injector.counts()

    return virtual_time.run(main()), messages


@pytest.mark.parametrize("name", sorted(PERIODIC_FAULTS))
@pytest.mark.slow
def test_periodic_fault_repeats_and_is_reported(name: str) -> None:
    counts, messages = run_with_faults((name,), LONG_S)

    assert counts == {name: len(messages)}
    assert len(messages) >= MIN_OCCURRENCES


@pytest.mark.parametrize("group", ["api", "cloud"])
@pytest.mark.slow
def test_calls_get_only_the_selected_faults(group: str) -> None:
    counts, messages = run_with_faults(resolve_faults([group, "unmoor-crash"]), LONG_S)

    expected = {name for name in CALL_FAULTS if name.startswith(f"{group}-")}
    assert set(counts) - {"unmoor-crash"} == expected
    assert messages
