"""Helpers for the demo's stages: waits, scale-down, workload readiness and image rollout.

The annotation ``sim.unmoor.dev/evening-replicas`` gives a Deployment's size after the scale-down.
``sim.unmoor.dev/evening-image`` gives the image that is later published for a node class's
family.
"""

from collections import Counter
from collections.abc import Callable, Sequence

import msgspec

from unmoor.model import kinds, names
from unmoor.model.cluster import SIMULATED_CLOUD_CONFIG
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.formatting import format_usd_per_h, pluralize, round_usd
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.state.snapshot import View
from unmoor.policy.methods.registry import get_method_spec
from unmoor.runtime.ports import Clock
from unmoor.sim.manifests.reader import ManifestList

POLL_INTERVAL_S = 1.0
REPLICAS_ANNOTATION = "sim.unmoor.dev/evening-replicas"


class ConsolidationSummary(msgspec.Struct, frozen=True, kw_only=True):
    """Totals over the consolidation commands that succeeded."""

    commands: int = 0
    usd_per_h: float = 0.0
    moved_pods: int = 0

    def __str__(self) -> str:
        verb = "saves" if self.commands == 1 else "save"
        effect = (
            f"{verb} {format_usd_per_h(self.usd_per_h)} and moved "
            f"{pluralize(self.moved_pods, 'pod')}"
        )
        return f"consolidation: {pluralize(self.commands, 'command')} {effect}"


async def wait_until(clock: Clock, condition: Callable[[], bool], timeout_s: float) -> bool:
    """Return whether the condition became true in time."""
    deadline_s = clock.now().mono + timeout_s
    while not condition():
        if clock.now().mono >= deadline_s:
            return False
        await clock.sleep(POLL_INTERVAL_S)
    return True


def format_scale(ref: Ref, replicas: int) -> str:
    return f"kubectl -n {ref.namespace} scale {ref.kind.lower()}/{ref.name} --replicas={replicas}"


def find_scale_targets(
    objects: ManifestList, key: str = REPLICAS_ANNOTATION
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
    spec = get_method_spec(command)
    return spec is not None and spec.is_cost_driven and bool(command.spec.saving_per_hour)


def summarize_consolidation(view: View) -> ConsolidationSummary:
    succeeded = [c for c in view.sorted(DISRUPTIONS) if c.phase is DisruptionPhase.SUCCEEDED]
    commands = [c for c in succeeded if is_cost_saving(c)]
    return ConsolidationSummary(
        commands=len(commands),
        usd_per_h=round_usd(sum(float(c.spec.saving_per_hour) for c in commands)),
        moved_pods=sum(c.spec.moved_pods for c in commands),
    )


def find_busiest_node(view: View) -> Node | None:
    """Return the managed node with the most movable pods, or None if no node has any."""
    managed = [
        node
        for node in view.sorted(kinds.NODES)
        if names.TERMINATION_FINALIZER in node.metadata.finalizers
        and _count_movable_pods(view, node)
    ]
    return max(managed, key=lambda node: (_count_movable_pods(view, node), node.name), default=None)


def _count_movable_pods(view: View, node: Node) -> int:
    return sum(not (pod.is_daemon_or_static or pod.is_terminal) for pod in view.pods_on(node.name))


def count_ready_by_owner(view: View) -> Counter[str]:
    """Count the ready pods of each owner, except DaemonSets and Jobs."""
    owners = (
        f"{owner.kind} {pod.namespace}/{owner.name}"
        for pod in view.sorted(kinds.PODS)
        if pod.is_ready and not pod.is_deleting and (owner := pod.metadata.controller)
    )
    return Counter(owner for owner in owners if not owner.startswith(("DaemonSet", "Job")))


def describe_unrecovered(view: View, before: Counter[str]) -> list[str]:
    """Describe each owner that has fewer ready pods than before."""
    current = count_ready_by_owner(view)
    return [
        f"{owner}: {current[owner]} of {count} ready"
        for owner, count in sorted(before.items())
        if current[owner] < count
    ]


IMAGE_ANNOTATION = "sim.unmoor.dev/evening-image"


class MethodSummary(msgspec.Struct, frozen=True, kw_only=True):
    """Totals over the commands of one disruption method that succeeded."""

    method: str
    commands: int = 0
    nodes: int = 0
    moved_pods: int = 0

    def __str__(self) -> str:
        nodes, pods = pluralize(self.nodes, "node"), pluralize(self.moved_pods, "pod")
        effect = f"removed {nodes} and moved {pods}"
        return f"{self.method}: {pluralize(self.commands, 'command')} {effect}"


def find_new_images(objects: ManifestList) -> dict[str, str]:
    """Return the image to publish for each AMI family."""
    images = {}
    for ref, body in objects:
        image = str((body["metadata"].get("annotations") or {}).get(IMAGE_ANNOTATION, ""))
        if kinds.stored_kind(ref.kind) == kinds.NODE_CLASSES.kind and len(image.split()) == 1:
            node_class = kinds.to_core(msgspec.convert(body, kinds.KINDS[ref.kind].type))
            images[node_class.ami_family] = image
    return images


def describe_new_images(images: dict[str, str]) -> str:
    return f"publish a new image: {', '.join(sorted(images.values()))}"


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
        c
        for c in view.sorted(kinds.DISRUPTIONS)
        if c.phase is DisruptionPhase.SUCCEEDED and not is_cost_saving(c)
    ]
    return tuple(
        _summarize_method(method, [c for c in succeeded if c.spec.method == method])
        for method in sorted({c.spec.method for c in succeeded})
    )


def _summarize_method(method: str, commands: Sequence[Disruption]) -> MethodSummary:
    return MethodSummary(
        method=method,
        commands=len(commands),
        nodes=sum(len(command.nodes) for command in commands),
        moved_pods=sum(command.spec.moved_pods for command in commands),
    )
