"""All conformance cases, keyed by ``<module>.<function>``."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from types import ModuleType
from typing import Final

from tests.facts import (
    devices,
    disks,
    gates,
    host_ports,
    neighbours,
    nodes,
    rooms,
    spreading,
    volumes,
)
from tests.facts.fact import ConformanceCase

MODULES: Final = (rooms, nodes, host_ports, disks, spreading, neighbours, volumes, devices, gates)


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
