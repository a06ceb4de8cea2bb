"""Simulated Instances for the Machines of a dump."""

from collections import Counter
from typing import Any

import pytest

from tests.support.builders import node_manifest
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.sim.manifests.instances import add_simulated_instances
from unmoor.sim.manifests.reader import ManifestList

LABELS = {
    names.INSTANCE_TYPE: "m5.large",
    "failure-domain.beta.kubernetes.io/zone": "us-east-1b",
    names.CAPACITY_TYPE: names.SPOT,
}


def machine(name: str = "m", provider_id: str = "aws:///us-east-1b/i-1", **meta: Any) -> JSON:
    return {
        "metadata": {"name": name, "uid": f"u-{name}", **meta},
        "status": {"providerID": provider_id},
    }


def ec2_node(provider_id: str = "aws:///us-east-1b/i-1", **meta: Any) -> JSON:
    return node_manifest("ip-1.internal", meta, providerID=provider_id)


def dump(*bodies: JSON) -> ManifestList:
    """Objects with a status are Machines; the others are Nodes."""
    return [
        (
            (kinds.MACHINES if "status" in obj else kinds.NODES).ref(obj["metadata"]["name"]),
            obj,
        )
        for obj in bodies
    ]


def instances_in(objects: ManifestList) -> list[JSON]:
    return [body for ref, body in objects if ref.kind == "Instance"]


def test_foreign_node_claim_and_node_get_matching_simulated_instance() -> None:
    linked = {names.LINKED: "aws:///us-east-1b/i-1", names.MANAGED_BY: "prod"}
    original = dump(machine(annotations=linked, creationTimestamp="2024"), ec2_node(labels=LABELS))

    objects, replaced = add_simulated_instances(original, cluster="sim")

    (instance,) = instances_in(objects)
    new = "sim:///us-east-1b/ip-1.internal"
    assert replaced == Counter({"aws": 1})
    assert instance["metadata"]["name"] == "ip-1.internal"
    assert instance["metadata"]["creationTimestamp"] == "2024"
    spec = instance["spec"]
    assert (spec["instanceType"], spec["zone"], spec["capacityType"]) == (
        "m5.large", "us-east-1b", "spot",
    )  # fmt: skip
    assert (spec["cluster"], spec["machine"]) == ("prod", "m")
    assert instance["status"]["phase"] == "Running"
    assert objects[0][1]["status"]["providerID"] == new
    assert objects[0][1]["metadata"]["annotations"][names.LINKED] == new
    assert objects[1][1]["spec"]["providerID"] == new
    assert original[1][1]["spec"]["providerID"] == "aws:///us-east-1b/i-1", (
        "the input objects are kept"
    )


def test_a_simulated_node_claim_keeps_its_id() -> None:
    original = dump(machine(provider_id="sim:///a/i-1"), ec2_node(provider_id="sim:///a/i-1"))

    objects, replaced = add_simulated_instances(original, cluster="sim")

    assert objects[:2] == original
    assert not replaced
    assert [obj["metadata"]["name"] for obj in instances_in(objects)] == ["i-1"]
    again, _ = add_simulated_instances(objects, cluster="sim")
    assert again == objects, "an existing instance is not duplicated"


@pytest.mark.parametrize(
    "body",
    [machine(provider_id=""), {**machine(), "metadata": {"name": "m"}}],
    ids=["not launched", "status in a manifest is ignored"],
)
def test_unlaunched_node_claim_is_unchanged(body: JSON) -> None:
    assert add_simulated_instances(dump(body), cluster="sim") == (dump(body), Counter())


@pytest.mark.parametrize("provider_id", ["i-1", "sim:///a", "azure:///subscriptions/x/vm/0"])
def test_node_claim_without_node_or_labels_still_gets_id(provider_id: str) -> None:
    objects, replaced = add_simulated_instances(
        dump(machine(provider_id=provider_id)), cluster="sim"
    )

    assert replaced.total() == 1
    assert objects[0][1]["status"]["providerID"] == "sim:///nowhere/m"
    assert [obj["metadata"]["name"] for obj in instances_in(objects)] == ["m"]
