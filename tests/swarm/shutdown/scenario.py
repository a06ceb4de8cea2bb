"""Derives a shutdown scenario from a seed.

Faults and NodePools are those of the same seed in the main swarm. The cluster is smaller, and
its workloads have volumes and priorities.
"""

from collections.abc import Iterator, Sequence
from random import Random
from typing import Any

from msgspec.structs import replace

from tests.swarm import scenario
from tests.swarm.provisioning_scenario import ProvisioningScenario
from tests.swarm.scenario import APPS_NAMESPACE, SwarmScenario
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.sim import fixtures
from unmoor.sim.fixtures import Manifest
from unmoor.sim.node.kubelet import STOP_SECONDS

OUT_OF_SERVICE_SETTING = "unmoor.outOfService"
KEPT_PODS_SETTING = "unmoor.shutdownPodHistoryLimit"
PRIORITIES = {"low": -10, "middle": 1000, "high": 100_000}
CRITICAL = 2_000_000_000
PRIORITY_TABLES = (
    {0: 20, CRITICAL: 10},
    {0: 15, 1000: 10, 100_000: 10, CRITICAL: 5},
    {500: 30, 5000: 5, 10_000: 20},
)
"""Each table maps a pod priority to its shutdown grace period in seconds. The first table is
configured through ``shutdownGracePeriod`` and ``shutdownGracePeriodCriticalPods``.
"""
USER_ACTIONS = (
    "delete a node",
    "delete a machine",
    "create a machine",
    "scale",
    "cordon",
    "uncordon",
)
OUTAGES = (
    "power cut",
    "zone lost",
    "partition",
    "reboot",
    "power-off",
    "cancel",
    "agent restart",
    "bus lost",
    "manual taint",
    "manual untaint",
    "manual force deletion",
    "fencing failed",
    "fencing unknown",
    "power-on during the proof",
)
OUTCOMES = (
    "tainted",
    "tainted on proof from fencing",
    "tainted after power-on",
    "tainted after the last power cut",
    "untainted when Ready",
    "untainted before Ready",
    "dead pod force deleted",
    "live pod force deleted by a person",
    "volume moved",
    "live volume moved by a person's taint",
    "live volume moved by Kubernetes' timeout",
    "later phase in a kubelet",
    "later phase in an agent",
    "pod cleaned up",
)
"""The outcomes that the coverage report counts. Those that start with "live" are unsafe, but are
not caused by unmoor.
"""


def generate_scenario(seed: int, types: Sequence[str]) -> SwarmScenario:
    """Draw a seed's shutdown scenario from the available instance types."""
    rng, base = Random(f"shutdowns/{seed}"), scenario.generate_scenario(seed, types)
    # No drain deadline, because it would permit force deletions.
    settings = {k: v for k, v in base.settings.items() if k != "unmoor.drainDeadline"}
    settings[OUT_OF_SERVICE_SETTING] = "true" if rng.randrange(4) else "false"
    if rng.randrange(2):
        settings[KEPT_PODS_SETTING] = str(rng.randrange(2))
    node_pools = base.node_pools[:2]
    if rng.randrange(2):
        node_pools = tuple(fixtures.provisioner(ref.name) for ref, _ in node_pools)
    pdb = fixtures.pdb("db0", APPS_NAMESPACE, "db0", maxUnavailable=1)
    return replace(
        base,
        node_pools=node_pools,
        node_claims=base.node_claims[: rng.randint(2, 4)],
        foreign_nodes=rng.choice((0, 0, 1)),
        apps=tuple(_draw_apps(rng)),
        pdbs=(pdb,) if rng.randrange(3) == 0 else (),
        settings=settings,
        chaos_events={kind: min(times, 3) for kind, times in base.chaos_events.items()},
        action_weights=tuple((action, rng.randint(1, 4)) for action in USER_ACTIONS),
        action_interval_s=rng.choice((150.0, 400.0)),
        provisioning=ProvisioningScenario(),
    )


def has_fencing(seed: int) -> bool:
    """Return whether the seed's run has a fencing plug-in; every second one does."""
    return seed % 2 == 1


def needs_fencing(seed: int) -> bool:
    """Return whether the cloud fails to read stopped machines, so that only fencing can tell that
    they are off. This holds for half of the seeds that have fencing.
    """
    return seed % 4 == 1


def class_manifests() -> Iterator[Manifest]:
    """Yield the StorageClasses and PriorityClasses that the workloads name."""
    yield fixtures.storage_class("regional")
    yield fixtures.storage_class("zonal", is_zonal=True)
    for name, value in PRIORITIES.items():
        ref, body = fixtures.manifest(kinds.PRIORITY_CLASSES, name)
        yield ref, {**body, "value": value}


def _draw_apps(rng: Random) -> Iterator[Manifest]:
    for db, web in (("db0", "web0"), ("db1", "web1")):
        replicas = rng.randint(1, 3)
        yield fixtures.workload(
            kinds.DEPLOYMENTS, web, APPS_NAMESPACE, _draw_pod_template(rng, web), replicas=replicas
        )
        class_name = rng.choice(("regional", "zonal"))
        yield fixtures.stateful_set(
            db, APPS_NAMESPACE, rng.randint(1, 2), _draw_pod_template(rng, db), class_name
        )
    if rng.randrange(2):
        pod = fixtures.pod_template("logs", {}, priorityClassName=names.SYSTEM_NODE_CRITICAL)
        yield fixtures.workload(kinds.DAEMON_SETS, "logs", APPS_NAMESPACE, pod)


def _draw_pod_template(rng: Random, app: str) -> JSON:
    overrides: dict[str, Any] = {"terminationGracePeriodSeconds": rng.choice((5, 30, 120))}
    if class_name := rng.choice(("", *PRIORITIES, names.SYSTEM_CLUSTER_CRITICAL)):
        overrides["priorityClassName"] = class_name
    if rng.randrange(8) == 0:
        overrides["tolerations"] = [{"key": names.OUT_OF_SERVICE, "operator": "Exists"}]
    return fixtures.pod_template(app, {STOP_SECONDS: str(rng.choice((1, 3, 12, 300)))}, **overrides)
