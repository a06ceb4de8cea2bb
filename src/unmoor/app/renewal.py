"""The image rollout of the demo."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from unmoor.app import evening, manifests
from unmoor.model import kinds
from unmoor.model.base import JSON, Ref
from unmoor.model.cluster import SIMULATED_CLOUD_CONFIG
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.node_template import DEFAULT_AMI_FAMILY
from unmoor.model.settings import Settings
from unmoor.model.snapshot import View
from unmoor.model.wording import pluralize

IMAGE_ANNOTATION = "sim.unmoor.dev/evening-image"


class MethodSummary(msgspec.Struct, frozen=True, kw_only=True):
    """Totals over the commands of one disruption method that succeeded."""

    method: str
    commands: int = 0
    nodes: int = 0
    moved_pods: int = 0

    def __str__(self) -> str:
        """Format the summary as one line."""
        nodes, pods = pluralize(self.nodes, "node"), pluralize(self.moved_pods, "pod")
        effect = f"took {nodes} out of service and moved {pods}"
        return f"{self.method}: {pluralize(self.commands, 'command')} {effect}"


def find_new_images(objects: manifests.ManifestList) -> dict[str, str]:
    """Return the image to publish for each AMI family."""
    images = {}
    for ref, body in objects:
        image = str((body["metadata"].get("annotations") or {}).get(IMAGE_ANNOTATION, ""))
        if ref.kind == kinds.NODE_TEMPLATES.kind and len(image.split()) == 1:
            images[str((body.get("spec") or {}).get("amiFamily") or DEFAULT_AMI_FAMILY)] = image
    return images


def describe_new_images(images: dict[str, str]) -> str:
    """Announce the new images, and the polling interval that delays the reaction."""
    interval_s = Settings().cadence.node_template_refresh_s
    newer = ", ".join(sorted(images.values()))
    return f"a newer image is published: {newer}; unmoor looks for one every {interval_s:g} seconds"


def build_image_config_map(images: dict[str, str]) -> tuple[Ref, JSON]:
    """Return the ConfigMap that makes the simulated account list these images."""
    lines = "\n".join(f"{image} family={family}" for family, image in sorted(images.items()))
    meta = {"name": SIMULATED_CLOUD_CONFIG.name, "namespace": SIMULATED_CLOUD_CONFIG.namespace}
    body: JSON = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta}
    return SIMULATED_CLOUD_CONFIG, {**body, "data": {"images": lines}}


def find_outdated_instances(view: View, images: dict[str, str]) -> list[str]:
    """Return the running instances that use none of these images."""
    return [
        instance.name
        for instance in view.sorted(kinds.INSTANCES)
        if instance.status.phase in {"Pending", "Running"}
        and not instance.spec.is_terminating
        and instance.spec.image
        and instance.spec.image not in images.values()
    ]


def summarize_other_methods(view: View) -> tuple[MethodSummary, ...]:
    """Sum up, by method, the successful commands that were not chosen to reduce cost."""
    succeeded = [
        command
        for command in view.sorted(kinds.DISRUPTIONS)
        if command.phase is DisruptionPhase.SUCCEEDED and not evening.is_cost_saving(command)
    ]
    return tuple(
        _summarize_method(
            method, [command for command in succeeded if command.spec.method == method]
        )
        for method in sorted({command.spec.method for command in succeeded})
    )


def _summarize_method(method: str, commands: Sequence[Disruption]) -> MethodSummary:
    return MethodSummary(
        method=method,
        commands=len(commands),
        nodes=sum(len(command.nodes) for command in commands),
        moved_pods=sum(command.spec.moved_pods for command in commands),
    )
