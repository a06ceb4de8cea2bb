"""Runs every scenario in virtual time. The e2e tests run them in real time."""

from importlib import import_module
from pkgutil import iter_modules

import pytest

from tests import scenarios
from tests.support.scenarios import virtual_cluster
from tests.support.scenarios.registry import SCENARIOS, Scenario, find_scenarios
from unmoor.model import kinds
from unmoor.model.disruption import Disruption
from unmoor.policy.methods.registry import METHODS
from unmoor.sim.virtual_time import run

PACKAGE_PATH = scenarios.__path__


METHOD_NAMES = frozenset(spec.method for spec in METHODS)


@pytest.mark.parametrize("name", sorted(SCENARIOS))
def test_scenario(name: str) -> None:
    """The scenario passes; one named after a method must produce a command of that method."""
    commands = run(_run_scenario(SCENARIOS[name]))

    assert name not in METHOD_NAMES or name in {command.spec.method for command in commands}


def test_each_method_has_a_scenario_named_after_it() -> None:
    assert SCENARIOS.keys() >= METHOD_NAMES, "each method needs a scenario of the same name"


def test_every_scenario_is_registered_once() -> None:
    modules = [
        import_module(f"{scenarios.__name__}.{info.name}")
        for info in iter_modules(PACKAGE_PATH)
        if not info.name.startswith("test_")
    ]
    discovered = [name for module in modules for name in find_scenarios(module)]

    assert sorted(SCENARIOS) == sorted(discovered), (
        "SUBJECTS lacks a module, or a name is used twice"
    )


async def _run_scenario(scenario: Scenario) -> list[Disruption]:
    async with virtual_cluster.scenario_cluster() as cluster:
        await scenario(cluster)
        return await cluster.list_objects(kinds.DISRUPTIONS)
