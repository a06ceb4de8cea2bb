"""Steps that write disruption commands to an invariant harness, as unmoor would."""

from tests.support.sim.invariant_harness import InvariantHarness
from tests.support.sim.nomination_harness import DEFAULT_TYPE, node_claim_body
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import DISRUPTIONS, INSTANCES, MACHINES, NODES
from unmoor.runtime.middleware import ApiCall


def create_command(harness: InvariantHarness, phase: str = "Launching", **status: JSON) -> None:
    """Create command c, which replaces node a with Machine m."""
    nodes = [node for node in harness.truth.all("Node") if node["metadata"]["name"] == "a"]
    candidates = [{"name": "a", "uid": node["metadata"]["uid"]} for node in nodes]
    ref = DISRUPTIONS.ref("c")
    spec = {"method": "consolidation", "nodes": candidates, "replacements": [{"name": "m"}]}
    harness.server.create(ref, {"metadata": {"name": "c"}, "spec": spec})
    harness.server.patch(ref, {"status": {"phase": phase, **status}}, subresource="status")


def set_phase(harness: InvariantHarness, phase: str) -> None:
    ref = DISRUPTIONS.ref("c")
    harness.server.patch(ref, {"status": {"phase": phase}}, subresource="status")


def create_replacement(harness: InvariantHarness, name: str = "m", *types: str) -> None:
    """Create a replacement for command c as unmoor."""
    ref, body = MACHINES.ref(name), node_claim_body(name, *types)
    body["metadata"]["annotations"][names.REPLACEMENT_FOR] = "c"
    harness.write_as(
        "unmoor-a", ApiCall("create", ref, body=body), lambda: harness.server.create(ref, body)
    )


def initialize_replacement(harness: InvariantHarness, name: str = "m") -> None:
    """Mark the replacement initialized and record it in the command."""
    conditions = [
        {"type": kind, "status": "True"} for kind in ("MachineRegistered", "MachineInitialized")
    ]
    ref = MACHINES.ref(name)
    harness.server.patch(ref, {"status": {"conditions": conditions}}, subresource="status")
    uid = harness.truth.get("NodeClaim", name)["metadata"]["uid"]  # type: ignore[index]
    status = {"status": {"launched": {name: uid}}}
    harness.server.patch(DISRUPTIONS.ref("c"), status, subresource="status")


def create_instance(harness: InvariantHarness, name: str) -> None:
    """Create a running Instance."""
    spec = {"cluster": "harbour", "zone": "z"}
    harness.server.create(INSTANCES.ref(name), {"metadata": {"name": name}, "spec": spec})


def delete_as_unmoor(harness: InvariantHarness, kind: str, name: str) -> None:
    ref = (NODES if kind == "Node" else MACHINES).ref(name)
    harness.write_as("unmoor-a", ApiCall("delete", ref), lambda: harness.server.delete(ref))


def create_ready_node(
    harness: InvariantHarness, name: str = "a", instance_type: str = "small"
) -> None:
    """Create a managed, initialized node on an instance of this type."""
    create_instance(harness, name)
    spec = {"instanceType": instance_type, "zone": "test-zone-1", "capacityType": "on-demand"}
    harness.server.patch(INSTANCES.ref(name), {"spec": spec})
    harness.node(name)
    labels = {names.PROVISIONER_NAME: "default", names.INITIALIZED: names.TRUE}
    harness.server.patch(NODES.ref(name), {"metadata": {"labels": labels}})
    harness.user_node_claim(name, DEFAULT_TYPE)
    harness.launched(name, cpu="4")
