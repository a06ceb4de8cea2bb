"""``unmoor dump``, and reading a live cluster."""

import asyncio
import json
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests import recorded
from tests.app import loopback
from tests.app.survey.dumps import (
    SHAPE,
    claimed,
    going,
    inventory,
    listed,
    node,
    obj,
    pod,
    pool,
    surveyed,
)
from tests.app.test_rbac import allows, rules
from unmoor.app.cli import main
from unmoor.app.cli.command import Failure
from unmoor.app.cli.source import Source, read_survey
from unmoor.app.survey import Controller, Survey, assemble, live, verification
from unmoor.app.survey.inventory import READ
from unmoor.app.survey.offerings import Prices
from unmoor.cloud.catalogue import ec2_types
from unmoor.model import kinds, names
from unmoor.model.settings import NAMESPACE
from unmoor.model.static_hash import template_hash_of
from unmoor.policy import made_from, stock
from unmoor.runtime.controller import WATCHED, Options
from unmoor.sim import virtual
from unmoor.sim.clusters import generator
from unmoor.sim.clusters.mix import hard
from unmoor.sim.world import Delays, Process

SYNCED_S = 7.3
"""Virtual seconds after which the controller has listed everything and is idle."""


def dumped(text: bytes, *options: str) -> bytes:
    result = CliRunner().invoke(
        main, ["dump", "--from", "-", *options], text, catch_exceptions=False
    )
    assert result.exit_code == 0, result.stderr
    return result.stdout_bytes


def read(text: bytes) -> Survey:
    return assemble(inventory(text), Prices())


def generated(seed: int) -> bytes:
    return listed(*(body for _, body in generator.generate(hard(seed), ec2_types())))


@pytest.mark.parametrize("seed", range(4))
def test_a_dump_holds_the_same_view_and_can_be_replayed(seed: int) -> None:
    text = generated(seed)
    before, after = read(text), read(dumped(text))
    for kind in kinds.KINDS.values():
        assert after.store.sorted(kind) == before.store.sorted(kind)
    anonymous = read(dumped(text, "--anonymise"))
    world = virtual.run(recorded.world_of(anonymous, {}, Delays()))
    assert len(world.server.store.tables["Pod"].objects) == len(before.store.all(kinds.PODS))


def test_secrets_are_not_saved_and_that_is_no_drift() -> None:
    container = {"name": "c", "env": [{"name": "A", "value": "hunter2"}], "args": ["hunter2"]}
    template = obj("AWSNodeTemplate", "t", spec={"userData": "hunter2"})
    stamp = template_hash_of(surveyed(template).store.sorted(kinds.NODE_TEMPLATES)[0])
    machines = [
        obj(
            "Machine", name, {"annotations": {names.NODE_TEMPLATE_HASH: one, names.MANAGED_BY: "x"}}
        )
        for name, one in (("current", stamp), ("drifted", stamp[:-4] + "0000"))
    ]
    secrets = [
        pod("p", "a", {names.LAST_APPLIED: "hunter2"}, containers=[container]),
        obj("ConfigMap", "app", data={"password": "hunter2"}),
        obj("ConfigMap", "app", data={"password": "hunter2"}) | {"kind": "Secret"},
    ]
    text = dumped(listed(template, *machines, *secrets))
    assert b"hunter2" not in text
    store = read(text).store
    (saved,) = store.sorted(kinds.NODE_TEMPLATES)
    changes = [
        made_from.changed_template_fields(one, saved) for one in store.sorted(kinds.MACHINES)
    ]
    assert list(map(bool, changes)) == [False, True]


def test_no_name_survives_and_what_decides_does() -> None:
    term = {"matchExpressions": [{"key": "acme.io/rank", "operator": "Gt", "values": ["7"]}]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
    container = {"name": "acme", "image": "acme.io/x:1", "ports": [{"hostIP": "10.1.2.3"}]}
    original = listed(
        node("acme-1", SHAPE | {"acme.io/rank": "8", "node-role.kubernetes.io/acme": "acme"}),
        node("acme-2", SHAPE | {"acme.io/rank": "10"}, {names.PAUSED: "by=acme"}),
        node("acme-3", taints=[{"key": "acme", "value": "acme", "effect": "NoSchedule"}]),
        pod("acme-web", "acme-1", affinity={"nodeAffinity": required}, containers=[container]),
        node("acme-4", {"karpenter.acme.io/instance-owner": "acme"}, {names.DO_NOT_DISRUPT: "true"})
        | {"status": {"conditions": [{"type": "acmeUp", "status": "True", "reason": "acme"}]}},
        pod("acme-broken", "acme-3", priority="acme"),
    )
    text = dumped(original, "--anonymise")
    assert [word for word in (b"acme", b"shop", b"10.1.2.3") if word in text] == []
    survey = read(text)
    first = survey.store.sorted(kinds.NODES)[0]
    assert going(survey) == f"consolidation/delete {first.name}"
    assert first.metadata.labels.items() >= SHAPE.items()


def test_a_v1_cluster_under_pseudonyms() -> None:
    pinned = pod("p", "a", {names.DO_NOT_DISRUPT: "3h"}, nodeSelector={names.NODE_POOL: "main"})
    survey = read(dumped(listed(pool(), *claimed("a"), pinned), "--anonymise"))
    assert (going(survey), going(survey, 3600).split()[0]) == ("", "consolidation/replace")


@pytest.mark.parametrize("key", ["karpenter.kwok.sh/instance-cpu", "acme.io/cores"])
def test_labels_that_select_instance_types_stay(tmp_path: Path, key: str) -> None:
    offering = {"zone": "eu-west-1a", "capacityType": "on-demand", "price": 1}
    labels = {key: "8"} if key.startswith("acme") else {}
    kind = {"name": SHAPE[names.INSTANCE_TYPE], "resources": {"cpu": "8"}, "labels": labels}
    (prices := tmp_path / "types.json").write_text(json.dumps([kind | {"offerings": [offering]}]))
    text = dumped(listed(node("a", SHAPE | {key: "8"})), "--anonymise", f"--prices={prices}")
    assert read(text).store.sorted(kinds.NODES)[0].metadata.labels[key] == "8"


def test_the_verification_notices_other_instance_types() -> None:
    one, other = (surveyed(node("a", SHAPE | {"karpenter.kwok.sh/instance-cpu": n})) for n in "48")
    with pytest.raises(Failure, match="instance types differs"):
        verification.compare(one, other, str)


def test_the_verification_notices_another_plan() -> None:
    one, other = (surveyed(node("a"), node("b"), pod("p", on)) for on in "ab")
    with pytest.raises(Failure, match="command 1 of the plan differs"):
        verification.compare(one, other, str)


def test_the_verification_looks_beyond_an_empty_plan() -> None:
    idle = (pool(consolidateAfter="Never"), *claimed("a"), *claimed("b"))
    one, other = (surveyed(*idle, pod("p", on)) for on in "ab")
    with pytest.raises(Failure, match="command 1 of the plan with consolidation on differs"):
        verification.compare(one, other, str)
    tight = surveyed(node("a"), pod("p", "a"))
    assert verification.compare(tight, tight, str) == (1, "the plan with all nodes expired")


def test_reading_json_imports_no_http_client(tmp_path: Path) -> None:
    call = ["dump", "--from", "-", str(tmp_path / "out.json.gz"), "-o", "json"]
    program = (
        f"import sys; from unmoor.app.cli import main; main({call}, standalone_mode=False); "
        "assert not {'aiohttp', 'yaml'} & sys.modules.keys()"
    )
    output = subprocess.check_output([sys.executable, "-c", program], input=listed(node("a")))
    assert json.loads(output)["objects"] == 1


def test_a_cluster_of_ours_gives_the_view_of_run() -> None:
    async def play() -> None:
        world = await recorded.world_of(read(generated(1)), {"unmoor.leastSaving": "0.3"}, Delays())
        process = Process(world, Options(namespace=NAMESPACE, lease=None))
        await process.start()
        await world.clock.sleep(SYNCED_S)
        pages = [await world.api.list(kind.raw()) for kind in WATCHED]
        survey = surveyed(*(one for page in pages for one in page.items))
        assert process.controller is not None
        ours, runs = survey.store, process.controller.store
        assert (survey.controller, ours.identity, ours.settings) == (
            Controller.UNMOOR,
            runs.identity,
            runs.settings,
        )
        assert stock.by_name(ours) == {one.name: one for one in ec2_types()}
        for kind in WATCHED:
            assert ours.sorted(kind) == runs.sorted(kind)
        await process.stop()

    virtual.run(play())


async def test_a_live_cluster_is_only_listed(tmp_path: Path) -> None:
    async with loopback.cluster(tmp_path) as cluster:
        await cluster.node("a")
        for number in range(live.PAGE_OBJECTS + 1):
            name = f"c-{number}"
            cluster.server.restore(
                kinds.PRIORITY_CLASSES.ref(name), obj("PriorityClass", name, value=1)
            )
        source = Source(kubeconfig=str(cluster.kubeconfig))
        survey = await asyncio.to_thread(read_survey, source)
        assert (survey.is_safe, survey.unread, survey.left_out) == (True, (), ())
        assert len(survey.store.all(kinds.PRIORITY_CLASSES)) > live.PAGE_OBJECTS
        assert {one.verb for one in cluster.asked} == {"list"}
        assert [one for one in cluster.asked if not allows(one, "rbac-reader.yaml")] == []

        cluster.refused.add(("list", "PodDisruptionBudget"))
        survey = await asyncio.to_thread(read_survey, source)
        assert not survey.is_safe
        assert "forbidden; grant deploy/rbac-reader.yaml" in str(*survey.unread)

        cluster.refused.add(("list", "Node"))
        with pytest.raises(Failure, match="cannot list nodes"):
            await asyncio.to_thread(read_survey, source)


def test_the_reader_role_lists_what_is_read_and_no_more() -> None:
    granted = {
        (*rule["apiGroups"], plural, *rule["verbs"])
        for _, rule in rules("rbac-reader.yaml")
        for plural in rule["resources"]
    }
    assert granted == {(one.group, one.plural, "list") for one in READ.values()}
