"""``unmoor run --ui-port``."""

import asyncio
import io
import json
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
from msgspec.structs import replace

from tests.support.app import loopback_cluster
from tests.support.app.kubectl_dumps import load_snapshot
from tests.support.app.loopback_cluster import LoopbackCluster
from tests.support.app.rollouts import busy_node, node_class, rolled_pool
from tests.support.app.run import ControllerProcess, run_controller
from tests.support.real_time import wait_until
from unmoor.analysis.plan.build import build_plan
from unmoor.analysis.plan.planner import PlanScope
from unmoor.app.bundled import find_example
from unmoor.app.ui import worker
from unmoor.model import names, usage_record
from unmoor.model.config.settings import METHODS
from unmoor.model.core.meta import Ref
from unmoor.model.kinds import NODE_CLAIMS, NODE_POOLS, PODS
from unmoor.runtime.ports import Undecodable
from unmoor.snapshot.loader import from_files

pytestmark = pytest.mark.slow


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[LoopbackCluster]:
    async with loopback_cluster.serve_cluster(tmp_path) as served:
        await served.api.create(Ref("Namespace", "karpenter"), {"metadata": {"name": "karpenter"}})
        yield served


async def get_status(unmoor: ControllerProcess) -> dict:
    return json.loads((await unmoor.get("ui_port", "/status"))[1])


def test_worker_plans_the_view_that_it_was_sent() -> None:
    snapshot = from_files([find_example("sample-cluster.json.gz")])
    store, scope = snapshot.store, PlanScope(steps=2)
    node = next(iter(store.pods_by_node()))
    store.mark_undecodable(PODS, Undecodable(PODS.ref("odd", "shop"), "", "bad field", node=node))
    sent = b"".join(worker.encode_input(store.freeze(), snapshot.moment, "catalog", []))

    view, moment, _ = worker.decode_input(io.BytesIO(sent))

    assert view.unreadable_pods_on(node) == ((("shop", "odd"), "bad field"),)
    plan = build_plan(view, moment, scope)
    assert plan.commands
    assert replace(plan, bound=None) == replace(build_plan(store, moment, scope), bound=None)


@pytest.mark.parametrize(
    ("observed_by", "is_beside"),
    [("flag", False), ("flag", True), ("annotation", True), ("setting", False)],
)
def test_plan_of_an_observer_shows_what_it_would_do(observed_by: str, *, is_beside: bool) -> None:
    snapshot = from_files([find_example("sample-eks.json.gz")])
    store = snapshot.store
    store.identity = replace(
        store.identity, is_observing=observed_by == "flag", is_beside=is_beside
    )
    if observed_by != "flag":
        methods = METHODS if observed_by == "setting" else ()
        store.configure(replace(store.settings, observe=methods, require_karpenter_lease=False))
    for pool in store.sorted(NODE_POOLS) if is_beside else ():
        pool.metadata.annotations[names.OBSERVE] = str(observed_by == "annotation")
        pool.metadata.annotations.update(dict.fromkeys(names.KARPENTER_POOL_HASHES, "1"))
        store.put(NODE_POOLS, replace(pool, metadata=replace(pool.metadata, resource_version="7")))
    for claim in store.sorted(NODE_CLAIMS) if is_beside else ():
        del claim.metadata.annotations[names.MANAGED_BY]
    sent = b"".join(worker.encode_input(store.freeze(), snapshot.moment, "catalog", []))

    view, moment, _ = worker.decode_input(io.BytesIO(sent))
    cautions = worker.include_observed(view)

    assert bool(cautions) is (observed_by != "flag")
    assert build_plan(view, moment, PlanScope(steps=1)).commands
    assert worker.describe_skipped_pools(view) == ()


def test_page_of_an_observer_names_why_a_pool_is_left_out() -> None:
    snapshot = from_files([find_example("sample-eks.json.gz")])
    store = snapshot.store
    store.identity = replace(store.identity, is_observing=True, is_beside=True)
    store.node_pool("batch").metadata.annotations.pop(names.KARPENTER_POOL_HASH, None)
    sent = b"".join(worker.encode_input(store.freeze(), snapshot.moment, "catalog", []))

    cautions = worker.describe_skipped_pools(worker.decode_input(io.BytesIO(sent))[0])

    assert f"NodePool batch lacks the annotation {names.KARPENTER_POOL_HASH}" in " ".join(cautions)


@pytest.mark.parametrize(
    ("flags", "role"), [((), "standby"), (("--observe",), "leader, observe mode")]
)
async def test_page_shows_why_a_node_is_blocked(
    cluster: LoopbackCluster, flags: tuple[str, ...], role: str
) -> None:
    await cluster.create_node_claim("m", cluster_name="shop")
    pause = {"metadata": {"annotations": {names.PAUSED: "<b>audit</b>"}}}
    consolidate = {"spec": {"consolidation": {"enabled": True}}}
    cluster.server.patch(Ref("Provisioner", "default"), pause | consolidate)
    async with run_controller(cluster, "--identity=one") as leader:
        assert "ui_port" not in leader.ports
        nodes = cluster.server.store.tables["Node"].objects
        await wait_until(
            "the node is initialized",
            lambda: any(names.INITIALIZED in n["metadata"]["labels"] for n in nodes.values()),
        )
        async with run_controller(cluster, "--identity=two", "--ui-port=0", *flags) as unmoor:
            assert (await unmoor.get("ui_port", "/plan"))[0] == 503
            assert not (await get_status(unmoor))["progress"]  # only a visit starts a plan
            assert (await unmoor.get("ui_port", "/"))[0] == 200
            # The planner has the lowest priority, so on a busy machine this can take minutes.
            while (status := await get_status(unmoor))["progress"]:  # noqa: ASYNC110
                await asyncio.sleep(0.5)
            _, page = await unmoor.get("ui_port", "/plan")
            await unmoor.get("ui_port", "/")

            assert (status["role"], status["error"]) == (role, "")
            assert not (await get_status(unmoor))["progress"]  # the plan is cached
    data = json.loads(page.split('type="application/json">')[1].split("</script>")[0])
    assert data["nodes"][0]["price"] > 0
    assert "<b>audit</b>" in data["nodes"][0]["keepReason"]
    assert "<b>audit" not in page


@pytest.mark.parametrize(
    ("usage", "expected"),
    [("24,48", "it had a cost of 48.0 USD"), ("-1", "karpenter/unmoor-record is damaged")],
)
async def test_status_has_the_record_of_each_pool(
    cluster: LoopbackCluster, usage: str, expected: str
) -> None:
    ref = Ref("ConfigMap", usage_record.CONFIG_MAP_NAME, namespace="karpenter")
    pools = f'{{"web":{{"days":[["2020-01-01","before",[{usage}]]]}}}}'
    data = {usage_record.DATA_KEY: f'{{"version":1,"until":null,"pools":{pools}}}'}
    await cluster.api.create(ref, {"metadata": {"name": ref.name}, "data": data})

    async with run_controller(cluster, "--ui-port=0") as unmoor:
        await unmoor.wait_for_log("read the cluster")
        [pool] = (await get_status(unmoor))["pools"]

    assert expected in pool["text"]


async def test_refuses_other_hosts_and_methods_and_stops_while_planning(
    cluster: LoopbackCluster,
) -> None:
    async with run_controller(cluster, "--ui-port=0") as unmoor, aiohttp.ClientSession() as session:
        for method, host, expected in (
            ("GET", "localhost.example.com", 403),
            ("POST", "localhost", 405),
            ("GET", "localhost:9000", 200),
        ):
            url = f"http://127.0.0.1:{unmoor.ports['ui_port']}/"
            async with session.request(method, url, headers={"Host": host}) as response:
                assert response.status == expected

        assert await unmoor.stop() == 0


SATURDAY = {names.MAINTENANCE_WINDOWS: '[{"days": ["sat"], "start": "02:00", "end": "04:00"}]'}


@pytest.mark.parametrize(
    ("on_pool", "on_pods", "expected"),
    [
        ({names.PACE: "9h"}, {}, "its pace of 9h"),
        ({names.ROLLOUT_TOPOLOGY_KEY: "zone"}, {}, f"draining one {names.ZONE} at a time"),
        ({}, SATURDAY, "no window of pod shop/web-"),
    ],
    ids=["pace", "topology key", "pod window"],
)
def test_page_shows_what_holds_a_rollout(on_pool: dict, on_pods: dict, expected: str) -> None:
    items = [rolled_pool(annotations=on_pool, budgets=["2"]), node_class()]
    for zone in "abc":
        labels = {names.ZONE: f"eu-west-1{zone}"}
        items += busy_node(zone, "Drifted", labels=labels, pod_annotations=on_pods)
    snapshot = load_snapshot(*items)
    snapshot.store.configure(replace(snapshot.store.settings, drift_canary=False))
    sent = b"".join(worker.encode_input(snapshot.store.freeze(), snapshot.moment, "catalog", []))

    page = subprocess.check_output([sys.executable, "-m", worker.__name__], input=sent).decode()

    data = json.loads(page.split('type="application/json">')[1].split("</script>")[0])
    assert expected in str(data["sections"])
