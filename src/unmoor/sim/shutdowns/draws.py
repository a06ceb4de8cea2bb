"""What does the seed of a shutdown world stand for?

Faults and Provisioners are those of the same seed in ``sim.draws``. The cluster is smaller, and its
workloads have volumes and priorities.

Must not: run anything.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random
from typing import Any

from msgspec.structs import replace

from unmoor.model import kinds, names
from unmoor.model.base import JSON
from unmoor.sim import draws, manifests
from unmoor.sim.actors.kubelet import STOP_SECONDS
from unmoor.sim.demands import Demands
from unmoor.sim.draws import APPS, Draw
from unmoor.sim.manifests import Manifest

AUTOMATION = "unmoor.outOfService"
KEPT_PODS = "unmoor.keptShutdownPods"
PRIORITIES = {"low": -10, "middle": 1000, "high": 100_000}
CRITICAL = 2_000_000_000
TABLES = (
    {0: 20, CRITICAL: 10},
    {0: 15, 1000: 10, 100_000: 10, CRITICAL: 5},
    {500: 30, 5000: 5, 10_000: 20},
)
"""Seconds by a bucket's lowest priority. The first is configured as two periods."""
HABITS = ("delete a node", "delete a machine", "create a machine", "scale", "cordon", "uncordon")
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
"""What the checkers count. Those with "live" are unsafe, and not unmoor's doing."""


def draw(seed: int, types: Sequence[str]) -> Draw:
    """Draw a world; ``types`` are the instance types on sale."""
    dice, base = Random(f"shutdowns/{seed}"), draws.draw(seed, types)
    # No drain deadline: with it a person allows force deletions.
    settings = {k: v for k, v in base.settings.items() if k != "unmoor.drainDeadline"}
    settings[AUTOMATION] = "true" if dice.randrange(4) else "false"
    if dice.randrange(2):
        settings[KEPT_PODS] = str(dice.randrange(2))
    provisioners = base.provisioners[:2]
    if dice.randrange(2):
        provisioners = tuple(manifests.provisioner(ref.name) for ref, _ in provisioners)
    budget = manifests.budget("db0", APPS, "db0", maxUnavailable=1)
    return replace(
        base,
        provisioners=provisioners,
        machines=base.machines[: dice.randint(2, 4)],
        foreign=dice.choice((0, 0, 1)),
        apps=tuple(_apps(dice)),
        budgets=(budget,) if dice.randrange(3) == 0 else (),
        settings=settings,
        mischief={kind: min(times, 3) for kind, times in base.mischief.items()},
        habits=tuple((what, dice.randint(1, 4)) for what in HABITS),
        pause_s=dice.choice((150.0, 400.0)),
        demands=Demands(),
    )


def has_fencing(seed: int) -> bool:
    """True for every other world."""
    return seed % 2 == 1


def needs_fencing(seed: int) -> bool:
    """True for half of those with a plug-in: the cloud does not answer for stopped machines."""
    return seed % 4 == 1


def classes() -> Iterator[Manifest]:
    """Yield the StorageClasses and PriorityClasses that the workloads name."""
    yield manifests.storage_class("regional")
    yield manifests.storage_class("zonal", is_zonal=True)
    for name, value in PRIORITIES.items():
        ref, body = manifests.make(kinds.PRIORITY_CLASSES, name)
        yield ref, {**body, "value": value}


def _apps(dice: Random) -> Iterator[Manifest]:
    for db, web in (("db0", "web0"), ("db1", "web1")):
        replicas = dice.randint(1, 3)
        yield manifests.workload(kinds.DEPLOYMENTS, web, APPS, _pod(dice, web), replicas=replicas)
        class_name = dice.choice(("regional", "zonal"))
        yield manifests.stateful_set(db, APPS, dice.randint(1, 2), _pod(dice, db), class_name)
    if dice.randrange(2):
        pod = manifests.template("logs", {}, priorityClassName=names.SYSTEM_NODE_CRITICAL)
        yield manifests.workload(kinds.DAEMON_SETS, "logs", APPS, pod)


def _pod(dice: Random, app: str) -> JSON:
    more: dict[str, Any] = {"terminationGracePeriodSeconds": dice.choice((5, 30, 120))}
    if class_name := dice.choice(("", *PRIORITIES, names.SYSTEM_CLUSTER_CRITICAL)):
        more["priorityClassName"] = class_name
    if dice.randrange(8) == 0:
        more["tolerations"] = [{"key": names.OUT_OF_SERVICE, "operator": "Exists"}]
    return manifests.template(app, {STOP_SECONDS: str(dice.choice((1, 3, 12, 300)))}, **more)
