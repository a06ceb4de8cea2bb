"""A small API server with only the nomination checker attached."""

from datetime import UTC, datetime, timedelta
from typing import Any

from tests.invariants.ground_truth import GroundTruth
from tests.invariants.nominations import NominationBatch, NominationChecker
from tests.support.builders import node_manifest, pod_manifest
from tests.support.engine.states import TYPES, required, spread, term
from unmoor.model import names
from unmoor.model.core.meta import JSON, Key
from unmoor.model.kinds import DAEMON_SETS, MACHINES, NODES, PODS, Resource
from unmoor.sim.apiserver import ApiServer
from unmoor.sim.apiserver.storage import WriteRecord

CLUSTER = "harbour"
STALENESS_S = 15.0
AFFINITY_TO_LEADER: dict[str, Any] = {
    "affinity": {"podAffinity": required(term(names.ZONE, {"app": "leader"}))}
}
HOST_ANTI_AFFINITY: dict[str, Any] = {"affinity": {"podAntiAffinity": required(term())}}
HOST_SPREAD: dict[str, Any] = {"topologySpreadConstraints": [spread(names.HOSTNAME)]}
ZONES = ("test-zone-1",)
SMALL_TYPE, DEFAULT_TYPE = "small-instance-type", "default-instance-type"


class NominationHarness:
    """Builds cluster state, nominates pods and collects the violations."""

    def __init__(self, *, has_unlimited_capacity: bool = True) -> None:
        self.time_s = 0.0
        epoch = datetime(2026, 1, 1, tzinfo=UTC)
        self.server = ApiServer(lambda: epoch + timedelta(seconds=self.time_s))
        self.truth = GroundTruth(
            self.server, CLUSTER, lambda: self.time_s, TYPES, has_unlimited_capacity
        )
        self.server.observers.append(self.record)
        self.violations: list[tuple[str, str]] = []
        self.nomination_checker = NominationChecker(
            self.truth, lambda invariant, message: self.violations.append((invariant, message))
        )
        self.writer = ""

    def record(self, _resource: Resource[Any], entry: WriteRecord) -> None:
        """Record a write in the ground truth."""
        self.truth.record(entry, self.writer)

    def node(self, name: str, cpu: str = "4", **spec: Any) -> None:
        """Create a node in its own zone."""
        labels = {names.HOSTNAME: name, names.ZONE: f"zone-of-{name}"}
        self.server.create(NODES.ref(name), node_manifest(name, {"labels": labels}))
        spec.setdefault("taints", None)  # A Ready node has lost the taint that admission adds.
        self.server.patch(NODES.ref(name), {"spec": {"providerID": f"sim:///{name}", **spec}})
        capacity = {"cpu": cpu, "memory": "8Gi", "pods": "10"}
        ready = [{"type": "Ready", "status": "True", "lastTransitionTime": "2025-12-31T00:00:00Z"}]
        status = {"capacity": capacity, "allocatable": capacity, "conditions": ready}
        self.server.patch(NODES.ref(name), {"status": status}, subresource="status")

    def pod(self, name: str, cpu: str = "1", on: str = "", **overrides: Any) -> None:
        """Create a pod whose app label defaults to its name, optionally bound to ``on``."""
        labels = {"app": overrides.pop("app", name)}
        container = {"name": "main", "image": "img:1", "resources": {"requests": {"cpu": cpu}}}
        ports = overrides.pop("ports", None)
        if ports:
            container["ports"] = ports
        spec = {"containers": [container], **overrides}
        body = pod_manifest(name, {"labels": labels}, on=on, **spec)
        self.server.create(PODS.ref(name, "default"), body)

    def bind(self, name: str, node: str) -> None:
        """Bind a pod to a node."""
        target = {"apiVersion": "v1", "kind": "Node", "name": node}
        body = {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name}, "target": target}
        self.server.create(PODS.ref(name, "default"), body, subresource="binding")

    def start_node_deletion(self, node: str) -> None:
        """Delete a managed node, which a finalizer keeps in place with its pods."""
        metadata = {"annotations": {names.MANAGED_BY: CLUSTER}, "finalizers": ["example.org/hold"]}
        self.server.patch(NODES.ref(node), {"metadata": metadata})
        self.server.delete(NODES.ref(node))

    def daemon_set(self, name: str, cpu: str = "1m") -> None:
        """Create a DaemonSet."""
        container = {"name": "c", "image": "i:1", "resources": {"requests": {"cpu": cpu}}}
        pod = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}}
        spec = {"selector": {"matchLabels": {"app": name}}, "template": pod}
        body = {"metadata": {"name": name}, "spec": spec}
        self.server.create(DAEMON_SETS.ref(name, "default"), body)

    def node_claim(
        self, name: str, *types: str, writer: str = "unmoor-a", zones: tuple[str, ...] = ZONES
    ) -> None:
        """Create an unlaunched Machine as unmoor."""
        self.writer = writer
        self.server.create(MACHINES.ref(name), node_claim_body(name, *types, zones=zones))
        self.writer = ""

    def launched(self, name: str, cpu: str) -> None:
        """Record a Machine's launch."""
        capacity = {"cpu": cpu, "memory": "8Gi", "pods": "10"}
        status = {"providerID": f"sim:///{name}", "capacity": capacity, "allocatable": capacity}
        self.server.patch(MACHINES.ref(name), {"status": status}, subresource="status")

    def nominate(self, *created: str, failed: tuple[str, ...] = (), **targets: str) -> None:
        """Let earlier changes become known, then nominate pods: ``pod="node/a"``."""
        self.time_s += 100.0
        self.nominate_now(*created, failed=failed, **targets)

    def nominate_now(
        self, *created: str, failed: tuple[str, ...] = (), writer: str = "unmoor-a", **targets: str
    ) -> None:
        """Nominate pods without advancing time."""
        pods_by_target: dict[str, tuple[Key, ...]] = {}
        for pod, target in targets.items():
            pods_by_target[target] = (*pods_by_target.get(target, ()), ("default", pod))
        bodies = {name: node_claim_body(name) for name in failed}
        batch = NominationBatch(writer, self.time_s, pods_by_target, frozenset(created), bodies)
        self.nomination_checker.check(batch, STALENESS_S)


def node_claim_body(name: str, *types: str, zones: tuple[str, ...] = ZONES) -> JSON:
    type_requirement = {
        "key": names.INSTANCE_TYPE,
        "operator": "In",
        "values": list(types or (DEFAULT_TYPE,)),
    }
    zone = {"key": names.ZONE, "operator": "In", "values": list(zones)}
    return {
        "apiVersion": MACHINES.api_version,
        "kind": "Machine",
        "metadata": {
            "name": name,
            "labels": {names.PROVISIONER_NAME: "default"},
            "annotations": {names.MANAGED_BY: CLUSTER},
        },
        "spec": {"requirements": [type_requirement, zone]},
    }
