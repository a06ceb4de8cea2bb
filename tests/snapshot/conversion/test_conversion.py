"""The disruption methods honor Karpenter v1 and cluster-autoscaler configuration."""

import json
from pathlib import Path

import pytest

from tests.support import karpenter_dump
from tests.support.app.kubectl_dumps import (
    NODE_LABELS,
    first_command,
    load_snapshot,
    node,
    node_with_claim,
    obj,
    pod,
    pool,
    propose,
)
from unmoor.drain.deadlines import drain_deadline
from unmoor.engine import node_classes
from unmoor.errors import Failure
from unmoor.lifecycle.node_claim import disruption_conditions
from unmoor.model import kinds, names
from unmoor.model.config.settings import NAMESPACE
from unmoor.model.core.meta import JSON
from unmoor.model.moment import Moment
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SimulationCache
from unmoor.policy.methods import registry as methods_registry
from unmoor.runtime.operator import OperatorOptions as RunOptions
from unmoor.sim import virtual_time
from unmoor.sim.environment import ControllerProcess, SimDelays
from unmoor.snapshot.loader import SnapshotOptions, from_files
from unmoor.snapshot.types import ClusterSnapshot, NodeAutoscaler

ALL = {"nodes": "100%"}
REPLACED = "consolidation/replace a"
NODE_CLASS = obj(
    "EC2NodeClass",
    "class",
    spec={
        "amiSelectorTerms": [{"alias": "al2023@latest"}],
        "subnetSelectorTerms": [{"tags": {"a": "b"}}, {"id": "subnet-2"}],
        "securityGroupSelectorTerms": [{"tags": {"team": "x"}}],
        "kubelet": {"maxPods": 20},
    },
    status={"subnets": [{"id": "subnet-1"}, {"id": "subnet-2"}]},
)


def replacement_types(snapshot: ClusterSnapshot) -> tuple[str, ...]:
    command = propose(snapshot).command
    assert command is not None
    return command.replacements[0].instance_types


@pytest.mark.parametrize(
    ("disruption", "after_s", "expected"),
    [
        ({}, 0, "consolidation/delete a"),
        ({"budgets": [ALL]}, 0, "consolidation/delete a b"),
        ({"budgets": [{"nodes": "0", "reasons": ["Empty"]}]}, 0, ""),
        ({"budgets": [{"nodes": "0", "reasons": ["Drifted"]}]}, 0, "consolidation/delete a b"),
        ({"budgets": [{"nodes": "0", "schedule": "0 9 * * mon-fri", "duration": "2h"}]}, 0, ""),
        (
            {"budgets": [{"nodes": "0", "schedule": "0 9 * * *", "duration": "2h"}]},
            3601,
            "consolidation/delete a b",
        ),
        ({"budgets": [{"nodes": "some"}]}, 0, ""),
        ({"consolidateAfter": "10m"}, 599, ""),
        ({"consolidateAfter": "10m"}, 600, "consolidation/delete a"),
        ({"consolidateAfter": "Never"}, 600, ""),
        ({"consolidateAfter": "soon"}, 600, ""),
        ({"consolidationPolicy": "Sometimes"}, 0, ""),
        ({"consolidationPolicy": "WhenEmpty", "consolidateAfter": "1m"}, 59, ""),
        ({"consolidationPolicy": "WhenEmpty", "consolidateAfter": "1m"}, 60, "emptiness/delete a"),
    ],
)
def test_disruption_settings(disruption: JSON, after_s: int, expected: str) -> None:
    assert (
        first_command(
            load_snapshot(pool(**disruption), *node_with_claim("a"), *node_with_claim("b")), after_s
        )
        == expected
    )


@pytest.mark.parametrize(
    ("pool_expiry", "claim_expiry", "expires"),
    [("2h", "2h", True), ("3h", "3h", False), ("Never", "1h", True), ("1h", "Never", False)],
)
def test_node_claim_expire_after_overrides_pool(
    pool_expiry: str, claim_expiry: str, *, expires: bool
) -> None:
    owner = pool({"expireAfter": pool_expiry}, consolidateAfter="Never")
    assert (
        first_command(load_snapshot(owner, *node_with_claim("a", expireAfter=claim_expiry)))
        == "expiration/delete a" * expires
    )


def test_v1beta1_pool_coexists_with_node_pool_of_same_name() -> None:
    beta = pool(expireAfter="1h") | {"apiVersion": "karpenter.sh/v1beta1"}
    old = obj("Provisioner", "main", spec={"providerRef": {"name": "x"}})
    old_node = node("b", NODE_LABELS | {names.PROVISIONER_NAME: "main", names.INITIALIZED: "true"})
    snapshot = load_snapshot(beta, old, old_node, *node_with_claim("a"))
    assert first_command(snapshot) == "expiration/delete a"
    assert [node_claim.node_pool_name for node_claim in snapshot.store.sorted(kinds.MACHINES)] == [
        "main",
        "main.nodepool",
    ]


def test_karpenter_drift_condition_is_kept() -> None:
    snapshot = load_snapshot(pool(), *node_with_claim("a", "Drifted"))
    (node_claim,), (owner,) = (
        snapshot.store.sorted(kinds.MACHINES),
        snapshot.store.sorted(kinds.PROVISIONERS),
    )
    assert first_command(snapshot) == "drift/delete a"
    assert disruption_conditions.check_drift(
        snapshot.store, node_claim, owner, snapshot.moment
    ).condition


@pytest.mark.parametrize(
    ("value", "expected"), [("true", ""), ("3h", ""), ("2h", REPLACED), ("false", REPLACED)]
)
@pytest.mark.parametrize("mirror", [{}, {names.MIRROR_POD: "x"}])
def test_do_not_disrupt_on_a_pod(value: str, expected: str, mirror: JSON) -> None:
    protected = pod("marked", "a", {names.DO_NOT_DISRUPT: value} | mirror)
    assert (
        first_command(load_snapshot(pool(), *node_with_claim("a"), pod("p", "a"), protected))
        == expected
    )


def test_do_not_disrupt_duration_expires_without_cluster_change() -> None:
    snapshot = load_snapshot(
        pool(), *node_with_claim("a"), pod("p", "a", {names.DO_NOT_DISRUPT: "3h"})
    )
    view, now, simulator = snapshot.store.freeze(), snapshot.moment, SimulationCache()
    assert (
        "until 2026-03-02T11:00:00Z"
        in methods_registry.propose(DisruptionContext(view, now, simulator)).verdicts[-1].message
    )
    assert methods_registry.propose(
        DisruptionContext(view, Moment(now.plus(3600), now.after(3600)), simulator)
    ).command


def test_node_disrupted_by_karpenter_consumes_budget() -> None:
    tainted, claim = node_with_claim("a")
    tainted["spec"]["taints"] = [{"key": "karpenter.sh/disrupted", "effect": "NoSchedule"}]
    assert first_command(load_snapshot(pool(), tainted, claim, *node_with_claim("b"))) == ""


def test_termination_grace_period_is_the_drain_deadline() -> None:
    snapshot = load_snapshot(pool(), *node_with_claim("a", terminationGracePeriod="5m"))
    (only,) = snapshot.store.sorted(kinds.NODES)
    assert drain_deadline.get_allowed_duration_s(snapshot.store, only, snapshot.moment) == 300


def test_v1_requirements_narrow_the_replacement() -> None:
    manufacturer = "karpenter.k8s.aws/instance-cpu-manufacturer"
    requirements = [
        {"key": names.INSTANCE_CPU, "operator": "Gte", "values": ["4"]},
        {"key": names.INSTANCE_CPU, "operator": "Lte", "values": ["4"], "minValues": 1},
        {"key": manufacturer, "operator": "In", "values": ["intel"]},
    ]
    a, claim = node_with_claim("a")
    a["metadata"]["labels"][manufacturer] = "intel"
    snapshot = load_snapshot(pool({"requirements": requirements}), a, claim, pod("p", "a"))
    allowed = replacement_types(snapshot)
    labels = [
        instance_type.labels for instance_type in snapshot.types if instance_type.name in allowed
    ]
    assert {
        (type_labels[names.INSTANCE_CPU], type_labels[manufacturer]) for type_labels in labels
    } == {("4", "intel")}
    assert "m5.xlarge" in allowed
    assert "catalog prices are for us-east-1, not for eu-west-1" in snapshot.notes


def test_a_node_class_is_kept_beside_a_node_class_of_the_same_name() -> None:
    template = obj("AWSNodeTemplate", "class", spec={"amiFamily": "Bottlerocket"})
    for others in ((), (template,)):
        store = load_snapshot(pool(), NODE_CLASS, *others).store
        (stored,) = store.sorted(kinds.NODE_POOLS)

        config = node_classes.for_node_pool(store, stored).node_class
        assert (config.ami_family, config.kubelet.max_pods) == ("AL2023", 20)
        assert config.selectors.subnet_terms == ({"aws-ids": "subnet-2"}, {"a": "b"})
        assert stored.node_labels[names.EC2_NODE_CLASS] == "class"


@pytest.mark.parametrize(
    "memory", ["11 * max_pods + 255", "(11 * max_pods + 255) * 1048576"], ids=["MiB", "bytes"]
)
def test_expressions_size_new_nodes_and_unsupported_fields_warn(memory: str) -> None:
    def load(**spec):
        snapshot = load_snapshot(pool(), NODE_CLASS | {"spec": NODE_CLASS["spec"] | spec})
        (stored,) = snapshot.store.sorted(kinds.NODE_POOLS)
        return snapshot, node_classes.resolve_for_pool(snapshot.store, stored.name)["m5.large"]

    kubelet = {"maxPods": "min(110, vcpus * 8)", "kubeReserved": {"memory": memory}}
    snapshot, computed = load(kubelet=kubelet, cpuOptions={"coreCount": 1})
    _, literal = load(kubelet={"maxPods": 16, "kubeReserved": {"memory": "432Mi"}})

    assert computed.allocatable == literal.allocatable
    assert "spec.cpuOptions is not applied" in str((snapshot.left_out, snapshot.notes))


def test_controller_executes_planned_command_in_simulation() -> None:
    pinned = pod("p", "a", nodeSelector={names.NODE_POOL: "main"})
    snapshot = load_snapshot(pool(), NODE_CLASS, *node_with_claim("a"), pinned)

    async def scenario() -> list[JSON]:
        async with await karpenter_dump.restore_env(snapshot, {}, SimDelays()) as env:
            process = ControllerProcess(env, RunOptions(namespace=NAMESPACE, lease=None))
            await process.start()
            seen: dict[str, JSON] = {}
            for _ in range(20):
                await env.clock.sleep(snapshot.store.settings.timing.disruption_interval_s)
                seen |= {
                    live_node.name: live_node.metadata.labels
                    for live_node in (await env.api.list(kinds.NODES)).items
                }
            await process.stop()
            assert not env.server.has(kinds.NODES.ref("a"))
            (claim,) = (await env.api.list(kinds.NODE_CLAIMS)).items
            assert claim.is_initialized
            assert [owner.kind for owner in claim.metadata.owner_references] == ["NodePool"]
            assert names.NODE_POOL_HASH in claim.metadata.annotations
            assert names.PROVISIONER_HASH not in claim.metadata.annotations
            assert names.PROVISIONER_NAME not in claim.metadata.labels
            return [labels for name, labels in seen.items() if name != "a"]

    (labels,) = virtual_time.run(scenario())
    assert labels[names.NODE_POOL] == "main"
    assert labels[names.INSTANCE_TYPE] in replacement_types(snapshot)


def test_recorded_karpenter_cluster() -> None:
    snapshot = from_files([karpenter_dump.DUMP], SnapshotOptions(prices=str(karpenter_dump.TYPES)))
    simulation = DisruptionContext(snapshot.store.freeze(), snapshot.moment).simulation
    assert simulation is not None
    prices = [
        simulation.get_price(stored_node.metadata.labels) or 0
        for stored_node in snapshot.store.sorted(kinds.NODES)
    ]
    assert round(sum(prices), 2) == 47.56
    assert (snapshot.controller, snapshot.is_safe, snapshot.left_out) == (
        NodeAutoscaler.KARPENTER,
        True,
        (),
    )
    assert first_command(snapshot) == ""
    assert first_command(karpenter_dump.load_with_consolidation()).startswith(
        "consolidation/delete"
    )


@pytest.mark.parametrize(
    ("labels", "groups"),
    [
        ({"eks.amazonaws.com/nodegroup": "Web_1"}, ["web-1"]),
        ({"cloud.google.com/gke-nodepool": "web"}, ["web"]),
        ({"kubernetes.azure.com/agentpool": "web"}, ["web"]),
        ({"kops.k8s.io/instancegroup": "web", "node-role.kubernetes.io/node": ""}, ["web"]),
        ({"beta.kubernetes.io/instance-type": "m5.large"}, ["m5-large"]),
        ({}, ["ungrouped"]),
        ({"node-role.kubernetes.io/control-plane": ""}, []),
        ({"eks.amazonaws.com/compute-type": "fargate"}, []),
    ],
)
def test_node_groups(labels: JSON, groups: list[str]) -> None:
    nodes = [node(name, labels, providerID="") for name in "ab"]
    snapshot = load_snapshot(*nodes, pod("p", "a"), pod("q", "b"))
    assert [node_pool.name for node_pool in snapshot.store.sorted(kinds.PROVISIONERS)] == groups
    assert first_command(snapshot) == "consolidation/delete a" * len(groups)
    assert (snapshot.controller, snapshot.prices) == (NodeAutoscaler.NONE, "unknown")


def test_cluster_autoscaler_annotations() -> None:
    nodes = [node("a", NODE_LABELS, {names.SCALE_DOWN_DISABLED: "true"}), node("b"), node("c")]
    snapshot = load_snapshot(*nodes, pod("p", "b", {names.SAFE_TO_EVICT: "false"}), pod("q", "c"))
    assert (snapshot.controller, first_command(snapshot)) == (
        NodeAutoscaler.CLUSTER_AUTOSCALER,
        "consolidation/delete c",
    )


def test_price_book_prices_type_known_only_from_nodes(tmp_path: Path) -> None:
    book = tmp_path / "prices.json"
    book.write_text(json.dumps({"e2-standard-8": {"*": {"spot": 0.1, "on-demand": 0.3}}}))
    labels = NODE_LABELS | {
        names.INSTANCE_TYPE: "e2-standard-8",
        "cloud.google.com/gke-spot": "true",
    }
    command = propose(
        load_snapshot(node("a", labels, providerID="gce://a"), prices=str(book))
    ).command
    assert command is not None
    assert command.saving_usd_per_h == 0.1


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"resources": {"cpu": "many"}}, "x: .*many"),
        (
            {"offerings": [{"zone": "a", "capacityType": "spot", "price": 0}]},
            r"offerings\[0\].price",
        ),
        ({}, "x is listed twice"),
    ],
)
def test_invalid_type_file_is_rejected(tmp_path: Path, change: JSON, message: str) -> None:
    file = tmp_path / "types.json"
    file.write_text(json.dumps([{"name": "x", "resources": {}, "offerings": [], **change}] * 2))
    with pytest.raises(Failure, match=message):
        load_snapshot(prices=str(file))
