"""An invalid field in one object is reported, and does not block other objects.

The server's schema is removed first, since an older CRD may have admitted the object. No step may
crash.
"""

from typing import Any

import pytest

from tests.support.scenarios import objects
from tests.support.scenarios.settings import SETTINGS
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from tests.support.sim import planted_bugs
from tests.support.virtual_time import until
from unmoor.model import kinds
from unmoor.model.core.meta import JSON, Ref
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import DeleteOptions
from unmoor.runtime.trace import StepRecord, format_trace
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.virtual_time import run

POOL = "apps"
SETTLE_S = 10.0
REPORTED_WITHIN_S = 70.0

PROVISIONERS: list[tuple[str, JSON, str]] = [
    ("ttl-negative", {"ttlSecondsAfterEmpty": -1}, "spec.ttlSecondsAfterEmpty"),
    ("ttl-text", {"ttlSecondsAfterEmpty": "soon"}, "ttlSecondsAfterEmpty"),
    ("ttl-fraction", {"ttlSecondsAfterEmpty": 1.5}, "ttlSecondsAfterEmpty"),
    ("expired-negative", {"ttlSecondsUntilExpired": -3}, "spec.ttlSecondsUntilExpired"),
    (
        "both-ways",
        {"ttlSecondsAfterEmpty": 3, "consolidation": {"enabled": True}},
        "spec.consolidation.enabled",
    ),
    ("consolidation-text", {"consolidation": {"enabled": "perhaps"}}, "consolidation.enabled"),
    ("no-template", {"providerRef": None}, "spec.providerRef"),
    ("nameless-template", {"providerRef": {"name": ""}}, "spec.providerRef.name"),
    ("label-key", {"labels": {"not a label": "x"}}, "spec.labels"),
    ("label-value", {"labels": {"team": "not a value"}}, "spec.labels"),
    ("label-restricted", {"labels": {"karpenter.sh/mine": "x"}}, "spec.labels"),
    ("labels-list", {"labels": ["team"]}, "labels"),
    ("taint-effect", {"taints": [{"key": "a", "effect": "Never"}]}, "spec.taints"),
    ("taint-keyless", {"taints": [{"key": "", "effect": "NoSchedule"}]}, "spec.taints"),
    ("startup-taint", {"startupTaints": [{"key": "a", "effect": "x"}]}, "spec.startupTaints"),
    (
        "operator",
        {"requirements": [{"key": "team", "operator": "Near", "values": ["a"]}]},
        "spec.requirements",
    ),
    (
        "bound",
        {"requirements": [{"key": "team", "operator": "Gt", "values": ["many"]}]},
        "spec.requirements",
    ),
    ("requirements-text", {"requirements": "all"}, "requirements"),
    ("limit", {"limits": {"resources": {"cpu": "lots"}}}, "spec.limits.resources"),
    ("weight-high", {"weight": 1000}, "spec.weight"),
    ("weight-zero", {"weight": 0}, "spec.weight"),
    ("kubelet-pods", {"kubeletConfiguration": {"maxPods": -4}}, "spec.kubeletConfiguration"),
    ("provider-text", {"provider": "aws"}, "provider"),
]
"""(name, invalid spec, the field that must be reported)."""

MACHINES: list[tuple[str, JSON, str]] = [
    ("request", {"resources": {"requests": {"cpu": "lots"}}}, "spec.resources.requests"),
    ("request-list", {"resources": {"requests": ["cpu"]}}, "resources.requests"),
    (
        "operator",
        {"requirements": [{"key": "team", "operator": "Near", "values": ["a"]}]},
        "spec.requirements",
    ),
    (
        "bound",
        {"requirements": [{"key": "team", "operator": "Lt", "values": ["few"]}]},
        "spec.requirements",
    ),
    (
        "nothing-suits",
        {
            "requirements": [
                {
                    "key": "node.kubernetes.io/instance-type",
                    "operator": "In",
                    "values": ["no.such"],
                }
            ]
        },
        "no.such",
    ),
    ("requirements-text", {"requirements": "all"}, "requirements"),
    ("taints-number", {"taints": 7}, "taints"),
    ("taint-keyless", {"taints": [{"effect": "NoSchedule"}]}, "taints"),
]


class InvalidObjectHarness:
    """A cluster with one good machine, and unmoor on it."""

    def __init__(self) -> None:
        self.env = Environment(
            0, cloud=planted_bugs.make_cloud, types=planted_bugs.TYPES_BY_NAME, delays=FAST_DELAYS
        )
        self.crashes: list[StepRecord] = []
        self.messages = ""
        self.process = ControllerProcess(
            self.env,
            OperatorOptions(namespace=NAMESPACE, lease=None),
            observers=(lambda record: self.crashes.append(record) if record.crash else None,),
        )

    def all(self, kind: str) -> list[JSON]:
        return list(self.env.server.store.tables[kind].objects.values())

    def messages_about(self, name: str) -> str:
        """Return the object's event messages and conditions."""
        events = [
            event["message"]
            for event in self.all("Event")
            if (event.get("involvedObject") or {}).get("name") == name
        ]
        conditions = [
            f"{name}: {condition['type']} {condition.get('reason')} {condition.get('message')}"
            for kind in ("Machine", "Provisioner")
            for obj in self.all(kind)
            if obj["metadata"]["name"] == name and isinstance(obj.get("status"), dict)
            for condition in (obj.get("status") or {}).get("conditions") or ()
        ]
        return "\n".join([*events, *conditions])

    async def apply(self, *manifests: tuple[Ref, JSON]) -> None:
        for ref, body in manifests:
            await self.env.api.create(ref, body)

    def has(self, kind: str, name: str) -> bool:
        return any(obj["metadata"]["name"] == name for obj in self.all(kind))


async def _run_with(bad: tuple[Ref, JSON], kind: str) -> InvalidObjectHarness:
    """Create the invalid object, then let a valid Machine start and be removed as empty."""
    harness = InvalidObjectHarness()
    harness.env.server.store.tables[kind].crd_schema = None
    async with harness.env:
        await harness.apply(
            objects.namespace(NAMESPACE),
            objects.settings(NAMESPACE, **SETTINGS),
            objects.provisioner("red", ttlSecondsAfterEmpty=5),
            bad,
        )
        await harness.process.start()
        await harness.apply(objects.machine("good", node_pool="red", pool=POOL))
        await until(harness.env.server, lambda: bool(_good_node_claim_owners(harness)))
        await until(harness.env.server, lambda: not harness.has("Machine", "good"))
        await harness.env.clock.sleep(REPORTED_WITHIN_S)
        harness.messages = harness.messages_about("bad")
        await harness.env.api.delete(kinds.KINDS[kind].ref(bad[0].name), DeleteOptions())
        await harness.env.clock.sleep(SETTLE_S)
        await harness.process.stop()
    return harness


def _good_node_claim_owners(harness: InvalidObjectHarness) -> list[JSON]:
    owners = [node["metadata"].get("ownerReferences") or [] for node in harness.all("Node")]
    return [owner for references in owners for owner in references if owner["name"] == "good"]


def _check(harness: InvalidObjectHarness, field: str) -> None:
    assert not harness.crashes, format_trace(harness.crashes)
    assert field in harness.messages, f"no message mentions {field}: {harness.messages!r}"
    assert "bad" in harness.messages, "no message names the object"


@pytest.mark.parametrize(("spec", "field"), [pytest.param(s, f, id=n) for n, s, f in PROVISIONERS])
def test_invalid_node_pool_is_reported_and_blocks_nothing(spec: JSON, field: str) -> None:
    ref, body = objects.provisioner("bad", **spec)

    harness = run(_run_with((ref, _without_none(body)), "Provisioner"))

    _check(harness, field)


@pytest.mark.parametrize(("spec", "field"), [pytest.param(s, f, id=n) for n, s, f in MACHINES])
def test_invalid_node_claim_is_reported_and_blocks_nothing(spec: JSON, field: str) -> None:
    overrides: Any = spec
    ref, body = objects.machine("bad", node_pool="red", **overrides)

    harness = run(_run_with((ref, body), "Machine"))

    _check(harness, field)


def test_undecodable_pod_blocks_only_its_own_node() -> None:
    bad_pod = kinds.PODS.ref("odd", POOL)

    async def main() -> InvalidObjectHarness:
        harness = InvalidObjectHarness()
        async with harness.env:
            await harness.apply(
                objects.namespace(NAMESPACE),
                objects.namespace(POOL),
                objects.settings(NAMESPACE, **SETTINGS),
                objects.provisioner("red", ttlSecondsAfterEmpty=5),
            )
            await harness.process.start()
            await harness.apply(objects.machine("held", node_pool="red", pool=POOL))
            await until(harness.env.server, lambda: bool(harness.all("Node")))
            (node,) = harness.all("Node")
            ref, body = objects.pod("odd", namespace=POOL)
            spec = {**body["spec"], "nodeName": node["metadata"]["name"], "hostNetwork": "yes"}
            await harness.apply((ref, {**body, "spec": spec}))
            await harness.apply(objects.machine("good", node_pool="red", pool=POOL))
            await until(harness.env.server, lambda: bool(_good_node_claim_owners(harness)))
            await until(harness.env.server, lambda: not harness.has("Machine", "good"))
            await harness.env.api.delete(kinds.NODES.ref(node["metadata"]["name"]))
            await harness.env.clock.sleep(REPORTED_WITHIN_S)
            assert harness.has("Node", node["metadata"]["name"])
            harness.messages = harness.messages_about(node["metadata"]["name"])
            await harness.env.api.delete(bad_pod, DeleteOptions(grace_s=0))
            await until(harness.env.server, lambda: not harness.all("Node"))
            await harness.process.stop()
        return harness

    harness = run(main())

    assert not harness.crashes, format_trace(harness.crashes)
    assert "pod apps/odd cannot be decoded" in harness.messages
    assert '`$.spec.hostNetwork` (value: "yes")' in harness.messages
    assert not harness.has("Machine", "held")


def _without_none(body: JSON) -> JSON:
    spec = {key: value for key, value in body["spec"].items() if value is not None}
    return {**body, "spec": spec}
