"""``unmoor dump``, and reading a live cluster."""

import asyncio
import json
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner

from tests.support import karpenter_dump
from tests.support.app import loopback_cluster
from tests.support.app.kubectl_dumps import (
    NODE_LABELS,
    encode_list,
    first_command,
    load_snapshot,
    node,
    node_with_claim,
    obj,
    pod,
    pool,
    read_inventory,
)
from tests.support.app.rbac import is_allowed, read_rules
from tests.support.reports.dump import run_dump
from unmoor.app.cli import main
from unmoor.app.cli.source_options import SourceOptions, read_snapshot
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.errors import Failure
from unmoor.model import kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.karpenter.hash import node_class_hash
from unmoor.policy.drift.static import diff_template
from unmoor.policy.health import alerts
from unmoor.policy.modes.soft_taint_choice import uses_soft_taints
from unmoor.policy.provisioning import offerings
from unmoor.reports.dump import verify
from unmoor.runtime.operator import WATCHED_KINDS, OperatorOptions
from unmoor.sim import virtual_time
from unmoor.sim.clusters import generator
from unmoor.sim.clusters.profile import hard_profile
from unmoor.sim.environment import ControllerProcess, SimDelays
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.loader import assemble
from unmoor.snapshot.sources import live
from unmoor.snapshot.types import INPUT_KINDS, ClusterSnapshot, NodeAutoscaler

SYNCED_S = 7.3
"""Virtual seconds after which the controller has listed everything and is idle."""


def read(text: bytes) -> ClusterSnapshot:
    return assemble(read_inventory(text), PriceSource())


def generate_dump(seed: int) -> bytes:
    return encode_list(*(body for _, body in generator.generate(hard_profile(seed), ec2_types())))


def test_anonymized_pool_keeps_its_soft_taints_in_any_letter_case() -> None:
    annotated = pool()
    annotated["metadata"]["annotations"] = {names.SOFT_TAINTS: "True"}

    dumped = run_dump(encode_list(annotated, node("a")), "--anonymize")

    assert uses_soft_taints(read(dumped).store)


@pytest.mark.parametrize("seed", range(4))
def test_dump_round_trips_and_can_be_replayed(seed: int) -> None:
    text = generate_dump(seed)
    before, after = read(text), read(run_dump(text))
    for kind in kinds.KINDS.values():
        assert after.store.sorted(kind) == before.store.sorted(kind)
    anonymized = read(run_dump(text, "--anonymise"))
    env = virtual_time.run(karpenter_dump.restore_env(anonymized, {}, SimDelays()))
    assert len(env.server.store.tables["Pod"].objects) == len(before.store.all(kinds.PODS))


def test_secrets_are_dropped_without_causing_drift() -> None:
    container = {"name": "c", "env": [{"name": "A", "value": "hunter2"}], "args": ["hunter2"]}
    template = obj("AWSNodeTemplate", "t", spec={"userData": "hunter2"})
    current_hash = node_class_hash(load_snapshot(template).store.sorted(kinds.NODE_TEMPLATES)[0])
    node_claims = [
        obj(
            "Machine",
            name,
            {"annotations": {names.NODE_TEMPLATE_HASH: hash_value, names.MANAGED_BY: "x"}},
        )
        for name, hash_value in (("current", current_hash), ("drifted", current_hash[:-4] + "0000"))
    ]
    secrets = [
        pod("p", "a", {names.LAST_APPLIED: "hunter2"}, containers=[container]),
        obj("ConfigMap", "app", data={"password": "hunter2"}),
        obj("ConfigMap", "app", data={"password": "hunter2"}) | {"kind": "Secret"},
    ]
    text = run_dump(encode_list(template, *node_claims, *secrets))
    assert b"hunter2" not in text
    store = read(text).store
    (saved,) = store.sorted(kinds.NODE_TEMPLATES)
    changes = [diff_template(node_claim, saved) for node_claim in store.sorted(kinds.MACHINES)]
    assert list(map(bool, changes)) == [False, True]


def test_anonymization_removes_names_and_preserves_plan() -> None:
    term = {"matchExpressions": [{"key": "acme.io/rank", "operator": "Gt", "values": ["7"]}]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
    container = {"name": "acme", "image": "acme.io/x:1", "ports": [{"hostIP": "10.1.2.3"}]}
    original = encode_list(
        node("acme-1", NODE_LABELS | {"acme.io/rank": "8", "node-role.kubernetes.io/acme": "acme"}),
        node("acme-2", NODE_LABELS | {"acme.io/rank": "10"}, {names.PAUSED: "by=acme"}),
        node("acme-3", taints=[{"key": "acme", "value": "acme", "effect": "NoSchedule"}]),
        pod("acme-web", "acme-1", affinity={"nodeAffinity": required}, containers=[container]),
        node("acme-4", {"karpenter.acme.io/instance-owner": "acme"}, {names.DO_NOT_DISRUPT: "true"})
        | {"status": {"conditions": [{"type": "acmeUp", "status": "True", "reason": "acme"}]}},
        pod("acme-broken", "acme-3", priority="acme"),
    )
    text = run_dump(original, "--anonymise")
    assert [secret for secret in (b"acme", b"shop", b"10.1.2.3") if secret in text] == []
    snapshot = read(text)
    first = snapshot.store.sorted(kinds.NODES)[0]
    assert first_command(snapshot) == f"consolidation/delete {first.name}"
    assert first.metadata.labels.items() >= NODE_LABELS.items()


@pytest.mark.parametrize(("series", "is_held"), [((), False), (('{team="acme"}',), True)])
def test_anonymization_keeps_the_alert_state_and_drops_its_text(series, is_held) -> None:
    query = 'ALERTS{team="acme"}'
    status = {names.ALERT_STATUS: alerts.AlertStatus(query, series, fired="acme").encode()}
    config = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": CONFIG_MAP_NAME, "namespace": NAMESPACE, "annotations": status},
        "data": {alerts.SETTING: query, "unmoor.expirationJitter": "0.1"},
    }
    text = run_dump(encode_list(config, pool(), *node_with_claim("a")), "--anonymise")
    snapshot = read(text)

    assert b"acme" not in text
    assert snapshot.store.settings.alert_query
    assert bool(alerts.find_hold(snapshot.store, snapshot.moment)) is is_held


def test_v1_cluster_plan_survives_anonymization() -> None:
    pinned = pod("p", "a", {names.DO_NOT_DISRUPT: "3h"}, nodeSelector={names.NODE_POOL: "main"})
    snapshot = read(run_dump(encode_list(pool(), *node_with_claim("a"), pinned), "--anonymise"))
    assert (first_command(snapshot), first_command(snapshot, 3600).split()[0]) == (
        "",
        "consolidation/replace",
    )


@pytest.mark.parametrize("key", ["karpenter.kwok.sh/instance-cpu", "acme.io/cores"])
def test_instance_type_labels_are_kept(tmp_path: Path, key: str) -> None:
    offering = {"zone": "eu-west-1a", "capacityType": "on-demand", "price": 1}
    labels = {key: "8"} if key.startswith("acme") else {}
    kind = {"name": NODE_LABELS[names.INSTANCE_TYPE], "resources": {"cpu": "8"}, "labels": labels}
    (prices := tmp_path / "types.json").write_text(json.dumps([kind | {"offerings": [offering]}]))
    text = run_dump(
        encode_list(node("a", NODE_LABELS | {key: "8"})), "--anonymise", f"--prices={prices}"
    )
    assert read(text).store.sorted(kinds.NODES)[0].metadata.labels[key] == "8"


def test_verification_detects_different_instance_types() -> None:
    first, second = (
        load_snapshot(node("a", NODE_LABELS | {"karpenter.kwok.sh/instance-cpu": n})) for n in "48"
    )
    with pytest.raises(Failure, match="instance type data differs"):
        verify.compare_plans(first, second, str)


def test_verification_detects_different_plan() -> None:
    first, second = (load_snapshot(node("a"), node("b"), pod("p", on)) for on in "ab")
    with pytest.raises(Failure, match="command 1 of the plan differs"):
        verify.compare_plans(first, second, str)


def test_verification_tries_variants_of_empty_plan() -> None:
    idle = (pool(consolidateAfter="Never"), *node_with_claim("a"), *node_with_claim("b"))
    first, second = (load_snapshot(*idle, pod("p", on)) for on in "ab")
    with pytest.raises(Failure, match="command 1 of the plan with consolidation on differs"):
        verify.compare_plans(first, second, str)
    tight = load_snapshot(node("a"), pod("p", "a"))
    assert verify.compare_plans(tight, tight, str) == (1, "the plan with all nodes expired")


def test_reading_json_imports_no_http_client(tmp_path: Path) -> None:
    call = ["dump", "--from", "-", str(tmp_path / "out.json.gz"), "-o", "json"]
    program = (
        f"import sys; from unmoor.app.cli import main; main({call}, standalone_mode=False); "
        "assert not {'aiohttp', 'yaml'} & sys.modules.keys()"
    )
    output = subprocess.check_output([sys.executable, "-c", program], input=encode_list(node("a")))
    assert json.loads(output)["objects"] == 1


def test_snapshot_of_managed_cluster_equals_controller_store() -> None:
    async def scenario() -> None:
        env = await karpenter_dump.restore_env(
            read(generate_dump(1)), {"unmoor.minSavingsRatio": "0.3"}, SimDelays()
        )
        process = ControllerProcess(env, OperatorOptions(namespace=NAMESPACE, lease=None))
        await process.start()
        await env.clock.sleep(SYNCED_S)
        pages = [await env.api.list(kind.raw()) for kind in WATCHED_KINDS]
        snapshot = load_snapshot(*(item for page in pages for item in page.items))
        assert process.controller is not None
        loaded, live_store = snapshot.store, process.controller.store
        assert (snapshot.controller, loaded.identity, loaded.settings) == (
            NodeAutoscaler.UNMOOR,
            msgspec.structs.replace(live_store.identity, skips_surge_kinds=False),
            live_store.settings,
        )
        assert offerings.get_types_by_name(loaded) == {item.name: item for item in ec2_types()}
        for kind in WATCHED_KINDS:
            assert loaded.sorted(kind) == live_store.sorted(kind)
        await process.stop()

    virtual_time.run(scenario())


async def test_a_live_cluster_is_only_listed(tmp_path: Path) -> None:
    async with loopback_cluster.serve_cluster(tmp_path) as cluster:
        await cluster.create_node("a")
        for number in range(live.PAGE_SIZE + 1):
            name = f"c-{number}"
            cluster.server.restore(
                kinds.PRIORITY_CLASSES.ref(name), obj("PriorityClass", name, value=1)
            )
        source = SourceOptions(kubeconfig=str(cluster.kubeconfig))
        snapshot = await asyncio.to_thread(read_snapshot, source)
        assert (snapshot.is_safe, snapshot.unread, snapshot.left_out) == (True, (), ())
        assert len(snapshot.store.all(kinds.PRIORITY_CLASSES)) > live.PAGE_SIZE
        assert {request.verb for request in cluster.requests} == {"list"}
        assert [
            request for request in cluster.requests if not is_allowed(request, "rbac-reader.yaml")
        ] == []

        cluster.forbidden.add(("list", "PodDisruptionBudget"))
        snapshot = await asyncio.to_thread(read_snapshot, source)
        assert not snapshot.is_safe
        assert "forbidden; grant deploy/rbac-reader.yaml" in str(*snapshot.unread)

        cluster.forbidden.add(("list", "Node"))
        with pytest.raises(Failure, match="cannot list nodes"):
            await asyncio.to_thread(read_snapshot, source)


def test_reader_role_grants_exactly_the_input_kinds() -> None:
    granted = {
        (*rule["apiGroups"], plural, *rule["verbs"])
        for _, rule in read_rules("rbac-reader.yaml")
        for plural in rule["resources"]
    }
    assert granted == {
        (resource.group, resource.plural, "list")
        for resource in (*INPUT_KINDS.values(), kinds.EVENTS)
    }


@pytest.mark.parametrize("options", [(), ("--prices=+5%",)])
def test_a_dump_warns_that_it_does_not_save_the_given_prices(options):
    result = CliRunner().invoke(main, ["dump", "--from=-", *options], encode_list(node("a")))

    assert result.exit_code == 0
    assert ("holds no prices" in result.stderr) is bool(options)


@pytest.mark.parametrize("depth", [300, 50_000])
def test_an_object_that_is_nested_too_deeply_is_skipped(depth: int) -> None:
    brackets = node("brackets", annotations={"note": '\\"' + "[" * depth})
    text = encode_list(brackets, node("deep") | {"unknown": "DEEP"})
    text = text.replace(b'"DEEP"', b"[" * depth + b"]" * depth)

    dumped = read(run_dump(text))

    assert [found.name for found in dumped.store.sorted(kinds.NODES)] == ["brackets"]
