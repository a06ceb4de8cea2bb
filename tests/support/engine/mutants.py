"""Mutation testing: copies of the engine with one line changed.

The bin packer and the reference scheduler share code, so each bug is injected twice: into the bin
packer alone, where the reference detects it, and into the reference's modules, where conformance
cases and capacity sums detect it. The real engine is never modified.
"""

import contextlib
import re
import sys
from collections.abc import Callable, Iterator
from importlib import import_module
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from typing import Any, NamedTuple

from unmoor import engine

ENGINE = engine.__name__
SHARED = "cluster_state|results|reasons|scheduling.instance_selection"
"""Modules that all copies share, so that their classes stay identical."""

Engine = Callable[[str], Any]
"""Imports an engine module by its name relative to ``unmoor.engine``."""


class Mutation(NamedTuple):
    """Replaces the single occurrence of ``old`` in ``module`` with ``new``."""

    module: str
    old: str
    new: str


SPREAD = "spread off by one"
ANTI_AFFINITY = "symmetric anti-affinity forgotten"
DAEMONS = "DaemonSet overhead forgotten"
PORT = "host port ignored"
LIMIT = "limit off by one: machines of a provisioner"
VOLUMES = "limit off by one: volumes on a node"
"""kube-scheduler does not know provisioner limits; the e2e tests cover volume limits."""

BIN_PACKER_MUTATIONS: dict[str, tuple[Mutation, ...]] = {
    SPREAD: (
        Mutation(
            "binpacking.topology_filter",
            "return spread.spread.max_skew +",
            "return spread.spread.max_skew + 1 +",
        ),
    ),
    ANTI_AFFINITY: (
        Mutation(
            "binpacking.topology", "in self._anti_affinity_terms.lookup(index_keys)\n", "in ()\n"
        ),
    ),
    DAEMONS: (Mutation("binpacking.scheduler", "([base.daemon_overhead], ", "([{}], "),),
    PORT: (
        Mutation(
            "binpacking.existing_nodes",
            "find_conflicts(info.exclusive_resources,",
            "find_conflicts((),",
        ),
        Mutation(
            "binpacking.node_claim_fit",
            "if pod_class.pod_info.exclusive_resources and",
            "if False and",
        ),
    ),
    LIMIT: (
        Mutation(
            "binpacking.scheduler", "self._get_capacities(resource) <= remaining", "remaining > 0"
        ),
    ),
    VOLUMES: (
        Mutation(
            "binpacking.existing_nodes",
            "node.attached, limits)",
            "node.attached, {driver: limit + 1 for driver, limit in limits.items()})",
        ),
    ),
}
"""The limit bug allows one more machine as long as any of the limit remains."""
REFERENCE_MUTATIONS: dict[str, tuple[Mutation, ...]] = {
    SPREAD: (
        Mutation(
            "scheduling.topology",
            "- min_count - spread.max_skew",
            "- min_count - spread.max_skew - 1",
        ),
    ),
    ANTI_AFFINITY: (
        Mutation("scheduling.topology", "in required_anti_affinity(other, view)", "in ()"),
    ),
    DAEMONS: (
        Mutation("scheduling.nodes", "self.requests = base.daemon_overhead", "self.requests = {}"),
        Mutation("scheduling.nodes", "([state_node.daemon_reserved, *used])", "([*used])"),
    ),
    PORT: (
        Mutation(
            "pods.exclusive_resources",
            "if (self.port, self.protocol) != (other.port, other.protocol)",
            "if 1",
        ),
    ),
    LIMIT: (
        Mutation(
            "scheduling.reference",
            "resources.exceeds(get_usage(instance_type.capacity), remaining))",
            "min(remaining.values()) <= 0)",
        ),
    ),
    VOLUMES: (Mutation("scheduling.filters", "- limits[driver]\n", "- limits[driver] - 1\n"),),
}


def unmodified(name: str) -> Any:
    """Import a module of the real engine."""
    return import_module(f"{ENGINE}.{name}")


@contextlib.contextmanager
def mutated_bin_packer(bug: str, folder: Path) -> Iterator[Engine]:
    """Copy the bin packer with a bug; it still uses the real reference modules."""
    with _copy(f"{ENGINE}.binpacking", BIN_PACKER_MUTATIONS[bug], folder) as copied:
        yield lambda name: copied(name.removeprefix("binpacking."))


@contextlib.contextmanager
def mutated_reference(bug: str, folder: Path) -> Iterator[Engine]:
    """Copy the whole engine with a bug in the reference's modules."""
    with _copy(ENGINE, REFERENCE_MUTATIONS[bug], folder) as copied:
        yield copied


@contextlib.contextmanager
def _copy(package: str, mutations: tuple[Mutation, ...], folder: Path) -> Iterator[Engine]:
    """Write a mutated copy to ``folder`` and import it under its own name."""
    name = "mutated_engine"
    pending = list(mutations)
    subpackage = package.removeprefix(ENGINE).lstrip(".")
    source = Path(engine.__path__[0]) / subpackage
    for path in sorted(source.rglob("*.py")):
        module = ".".join((*subpackage.split(), *path.relative_to(source).with_suffix("").parts))
        text = path.read_text(encoding="utf-8")
        for mutation in mutations:
            if mutation.module == module:
                assert text.count(mutation.old) == 1, (
                    f"{mutation} must match the source exactly once"
                )
                text = text.replace(mutation.old, mutation.new)
                pending.remove(mutation)
        target = folder / path.relative_to(source)
        target.parent.mkdir(exist_ok=True)
        pattern = rf"\b{re.escape(package)}\b(?!\.(?:{SHARED})\b)"
        target.write_text(re.sub(pattern, name, text), encoding="utf-8")
    assert not pending, f"no such module: {pending}"
    spec = spec_from_file_location(
        name, folder / "__init__.py", submodule_search_locations=[str(folder)]
    )
    assert spec is not None
    assert spec.loader is not None
    sys.modules[name] = module_from_spec(spec)
    try:
        spec.loader.exec_module(sys.modules[name])
        yield lambda module: import_module(f"{name}.{module}")
    finally:
        for module_name in [
            module_name for module_name in sys.modules if module_name.partition(".")[0] == name
        ]:
            del sys.modules[module_name]
