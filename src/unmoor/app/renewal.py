"""The last act of a rehearsal: a newer image rolls the fleet; and what was done, but to save.

An AWSNodeTemplate says in the annotation ``sim.unmoor.dev/evening-image`` which image comes then,
of its own family.

Must not: wait, or print.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from unmoor.app import evening, manifests
from unmoor.model import kinds
from unmoor.model.base import JSON, Ref
from unmoor.model.cluster import SIMULATED_SHELF
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.node_template import DEFAULT_AMI_FAMILY
from unmoor.model.settings import Settings
from unmoor.model.snapshot import View
from unmoor.model.wording import counted

IMAGE = "sim.unmoor.dev/evening-image"


class Done(msgspec.Struct, frozen=True, kw_only=True):
    """What a method has done: commands that ended as they were meant, and what they moved."""

    method: str
    commands: int = 0
    nodes: int = 0
    moved_pods: int = 0

    def __str__(self) -> str:
        """``drift: 5 commands took 5 nodes out of service and moved 12 pods``."""
        nodes, pods = counted(self.nodes, "node"), counted(self.moved_pods, "pod")
        done = f"took {nodes} out of service and moved {pods}"
        return f"{self.method}: {counted(self.commands, 'command')} {done}"


def wanted(objects: manifests.Objects) -> dict[str, str]:
    """Return the image to come of each family."""
    found = {}
    for ref, body in objects:
        image = str((body["metadata"].get("annotations") or {}).get(IMAGE, ""))
        if ref.kind == kinds.NODE_TEMPLATES.kind and len(image.split()) == 1:
            found[str((body.get("spec") or {}).get("amiFamily") or DEFAULT_AMI_FAMILY)] = image
    return found


def published(images: dict[str, str]) -> str:
    """Say it, and why nothing happens at first."""
    interval_s = Settings().cadence.node_template_refresh_s
    newer = ", ".join(sorted(images.values()))
    return f"a newer image is published: {newer}; unmoor looks for one every {interval_s:g} seconds"


def shelf(images: dict[str, str]) -> tuple[Ref, JSON]:
    """Return what the simulated account lists from now on."""
    lines = "\n".join(f"{image} family={family}" for family, image in sorted(images.items()))
    meta = {"name": SIMULATED_SHELF.name, "namespace": SIMULATED_SHELF.namespace}
    body: JSON = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta}
    return SIMULATED_SHELF, {**body, "data": {"images": lines}}


def older(view: View, images: dict[str, str]) -> list[str]:
    """Return the instances that run, and not with one of these."""
    return [
        one.name
        for one in view.sorted(kinds.INSTANCES)
        if one.status.phase in {"Pending", "Running"}
        and not one.spec.is_terminating
        and one.spec.image
        and one.spec.image not in images.values()
    ]


def done(view: View) -> tuple[Done, ...]:
    """Return what those commands have done that succeeded and were not to save, by method."""
    over = [
        one
        for one in view.sorted(kinds.DISRUPTIONS)
        if one.phase is DisruptionPhase.SUCCEEDED and not evening.is_to_save(one)
    ]
    return tuple(
        _done(method, [one for one in over if one.spec.method == method])
        for method in sorted({one.spec.method for one in over})
    )


def _done(method: str, commands: Sequence[Disruption]) -> Done:
    return Done(
        method=method,
        commands=len(commands),
        nodes=sum(len(one.nodes) for one in commands),
        moved_pods=sum(one.spec.moved_pods for one in commands),
    )
