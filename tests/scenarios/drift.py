"""Drift scenarios."""

from typing import Any

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.disruption import list_node_claims, single_zone_spec, wait_for_commands
from unmoor.model import kinds, names
from unmoor.model.cluster import SIMULATED_CLOUD_CONFIG
from unmoor.model.core.meta import JSON
from unmoor.model.disruption import DisruptionPhase
from unmoor.runtime.ports import ApiError

AMI_SELECTOR = {"image": "rolled"}
OLD_AND_NEW_IMAGES = "ami-1 image=rolled\nami-2 image=rolled"
ANY_TEAM_SELECTOR = {"team": "*"}


async def drift(cluster: ScenarioCluster) -> None:
    """Editing the Provisioner replaces its nodes, and the command gives the reason."""
    pool = await cluster.create_pool("drifting", **single_zone_spec("drifting"))
    [old] = await cluster.create_nodes(pool, "drifting-old")
    await cluster.apply(objects.deployment("web", namespace=pool, replicas=2))
    await cluster.wait_for_pods(pool, "web", 2)

    edit = {"spec": {"annotations": {"edition": "2"}}}
    await cluster.api.patch(kinds.PROVISIONERS.ref(pool), edit)
    [command] = await wait_for_commands(cluster, "drifting-old")

    assert (command.spec.method, command.spec.action) == ("drift", "replace")
    assert 'annotations: unset -> {"edition":"2"}' in command.spec.reason
    assert command.phase is DisruptionPhase.SUCCEEDED
    assert await cluster.find(kinds.NODES.ref(old)) is None
    [new] = await list_node_claims(cluster, pool)
    assert new.metadata.annotations["edition"] == "2"
    assert {pod.node_name for pod in await cluster.wait_for_pods(pool, "web", 2)} == {new.node_name}


async def new_image_drifts_all_nodes(cluster: ScenarioCluster) -> None:
    """A newer image appears with no object changed; the empty nodes are deleted."""
    await _set_images(cluster, "ami-1 image=rolled")
    template = await _create_node_class(cluster, "rolling", amiSelector=AMI_SELECTOR)
    pool = await cluster.create_pool("rolling", **single_zone_spec("rolling"), providerRef=template)
    await cluster.create_nodes(pool, "rolling-1", "rolling-2")

    async def is_resolved() -> bool:
        (resolved,) = [
            candidate
            for candidate in await cluster.list_objects(kinds.NODE_TEMPLATES)
            if candidate.name == "rolling"
        ]
        return [ami.id for ami in resolved.status.amis or ()] == ["ami-1"]

    await cluster.eventually("the template reports its selected image", is_resolved)
    await _set_images(cluster, OLD_AND_NEW_IMAGES)
    commands = await wait_for_commands(cluster, "rolling-1", "rolling-2")

    assert {command.spec.method for command in commands} == {"drift"}
    assert await list_node_claims(cluster, pool) == []


async def edited_node_class_drifts_node(cluster: ScenarioCluster) -> None:
    """The Provisioner is unchanged, but a tag in its node template changes."""
    await _set_images(cluster, OLD_AND_NEW_IMAGES)
    template = await _create_node_class(
        cluster, "edited", amiSelector=AMI_SELECTOR, tags={"edition": "1"}
    )
    pool = await cluster.create_pool("edited", **single_zone_spec("edited"), providerRef=template)
    await cluster.create_nodes(pool, "edited-1")

    edit = {"spec": {"tags": {"edition": "2"}}}
    await cluster.api.patch(kinds.NODE_TEMPLATES.ref("edited"), edit)
    [command] = await wait_for_commands(cluster, "edited-1")

    assert (command.spec.method, command.spec.action) == ("drift", "delete")
    assert command.phase is DisruptionPhase.SUCCEEDED
    assert await list_node_claims(cluster, pool) == []


async def foreign_disruption_annotation_is_respected(cluster: ScenarioCluster) -> None:
    """A node that another controller is disrupting is skipped, with an event (R14)."""
    pool = await cluster.create_pool("marked", **single_zone_spec("marked"))
    [node] = await cluster.create_nodes(pool, "marked-1")
    patch = {"metadata": {"annotations": {names.VOLUNTARY_DISRUPTION: "rebooting"}}}
    await cluster.api.patch(kinds.NODES.ref(node), patch)
    edit = {"spec": {"annotations": {"edition": "2"}}}
    await cluster.api.patch(kinds.PROVISIONERS.ref(pool), edit)

    async def matching_events() -> list[str]:
        messages = await cluster.events("DeprovisioningBlocked", node)
        return [message for message in messages if "rebooting" in message]

    await cluster.eventually("the event is published", matching_events)
    assert await cluster.find(kinds.NODES.ref(node)) is not None


async def _create_node_class(cluster: ScenarioCluster, name: str, **spec: Any) -> JSON:
    """Create a node template and return its providerRef."""
    reference = {"name": name}
    body: JSON = {
        "apiVersion": kinds.NODE_TEMPLATES.api_version,
        "kind": kinds.NODE_TEMPLATES.kind,
        "metadata": reference,
        "spec": {
            "subnetSelector": ANY_TEAM_SELECTOR,
            "securityGroupSelector": ANY_TEAM_SELECTOR,
            **spec,
        },
    }
    await cluster.apply((kinds.NODE_TEMPLATES.ref(name), body))
    return reference


async def _set_images(cluster: ScenarioCluster, images: str) -> None:
    ref, data = SIMULATED_CLOUD_CONFIG, {"images": images}
    meta = {"name": ref.name, "namespace": ref.namespace}
    body: JSON = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": data}
    try:
        await cluster.api.create(ref, body)
    except ApiError as error:
        if error.reason != "AlreadyExists":
            raise
        await cluster.api.patch(ref, {"data": data})
