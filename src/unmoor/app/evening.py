"""Helpers for the demo's stages: scale-down, workload readiness and image rollout.

The annotation ``sim.unmoor.dev/evening-replicas`` gives a Deployment's size after the scale-down.
``sim.unmoor.dev/evening-image`` gives the image that is later published for an AWSNodeTemplate's
family.
"""

from __future__ import annotations

import msgspec

from unmoor.app import manifests
from unmoor.model.base import Ref
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.money import format_usd_per_h, round_usd
from unmoor.model.snapshot import View
from unmoor.model.wording import pluralize
from unmoor.policy import methods

REPLICAS_ANNOTATION = "sim.unmoor.dev/evening-replicas"


class ConsolidationSummary(msgspec.Struct, frozen=True, kw_only=True):
    """Totals over the consolidation commands that succeeded."""

    commands: int = 0
    usd_per_h: float = 0.0
    moved_pods: int = 0

    def __str__(self) -> str:
        """Format the summary as one line."""
        verb = "saves" if self.commands == 1 else "save"
        effect = (
            f"{verb} {format_usd_per_h(self.usd_per_h)} and moved "
            f"{pluralize(self.moved_pods, 'pod')}"
        )
        return f"consolidation: {pluralize(self.commands, 'command')} {effect}"


def find_scale_targets(
    objects: manifests.ManifestList, key: str = REPLICAS_ANNOTATION
) -> tuple[tuple[Ref, int], ...]:
    """Return the annotated Deployments with their target replicas, ignoring non-numbers."""
    targets = []
    for ref, body in objects:
        value = str((body["metadata"].get("annotations") or {}).get(key, ""))
        if ref.kind == "Deployment" and value.isdecimal():
            targets.append((ref, int(value)))
    return tuple(targets)


def is_cost_saving(command: Disruption) -> bool:
    """Return True if the command was chosen to reduce cost."""
    spec = methods.get_method_spec(command)
    return spec is not None and spec.is_cost_driven and bool(command.spec.saving_per_hour)


def summarize_consolidation(view: View) -> ConsolidationSummary:
    """Sum up the cost-saving commands that succeeded."""
    succeeded = [
        command
        for command in view.sorted(DISRUPTIONS)
        if command.phase is DisruptionPhase.SUCCEEDED
    ]
    commands = [command for command in succeeded if is_cost_saving(command)]
    return ConsolidationSummary(
        commands=len(commands),
        usd_per_h=round_usd(sum(float(command.spec.saving_per_hour) for command in commands)),
        moved_pods=sum(command.spec.moved_pods for command in commands),
    )
