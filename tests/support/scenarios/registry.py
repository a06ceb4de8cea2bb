"""The scenarios that must pass on every cluster.

They run unchanged in virtual time on the embedded cluster and in real time on a real control plane,
with the same short intervals. Every public coroutine in the modules below is a scenario, and each
disruption method has one named after it.
"""

from collections.abc import Awaitable, Callable
from inspect import iscoroutinefunction, signature
from types import ModuleType

from tests.scenarios import (
    consolidation,
    deletions,
    drains,
    drift,
    emptiness,
    expiration,
    observing,
    outages,
    pods,
    provisioners,
    provisioning,
    repair,
    replacements,
    volumes,
)
from tests.support.scenarios.cluster import ScenarioCluster

Scenario = Callable[[ScenarioCluster], Awaitable[None]]
SCENARIO_MODULES = (
    consolidation,
    deletions,
    drains,
    drift,
    emptiness,
    expiration,
    observing,
    outages,
    pods,
    provisioners,
    provisioning,
    repair,
    replacements,
    volumes,
)


def find_scenarios(module: ModuleType) -> dict[str, Scenario]:
    """Return a module's public one-argument coroutines, by dashed name."""
    return {
        name.replace("_", "-"): function
        for name, function in vars(module).items()
        if iscoroutinefunction(function)
        and function.__module__ == module.__name__
        and not name.startswith("_")
        and len(signature(function).parameters) == 1
    }


SCENARIOS = {
    name: function
    for module in SCENARIO_MODULES
    for name, function in find_scenarios(module).items()
}
