"""All conformance cases, keyed by ``<module>.<function>``."""

import inspect
from collections.abc import Callable
from types import ModuleType
from typing import Final

from tests.conformance.kube_scheduler import (
    devices,
    disks,
    gates,
    host_ports,
    nodes,
    nominated_pods,
    pod_affinity,
    resources,
    topology_spread,
    volumes,
)
from tests.conformance.kube_scheduler.case import ConformanceCase

MODULES: Final = (
    resources,
    nodes,
    host_ports,
    disks,
    topology_spread,
    pod_affinity,
    volumes,
    devices,
    gates,
    nominated_pods,
)


def _collect_cases(module: ModuleType) -> dict[str, Callable[[], ConformanceCase]]:
    kind = module.__name__.rpartition(".")[2]
    return {
        f"{kind}.{name}": build
        for name, build in inspect.getmembers(module, inspect.isfunction)
        if build.__module__ == module.__name__ and not name.startswith("_")
    }


CASES: Final[dict[str, Callable[[], ConformanceCase]]] = {
    name: build for module in MODULES for name, build in _collect_cases(module).items()
}
