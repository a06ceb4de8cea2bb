"""The agent beside a hollow kubelet, in virtual time."""

import asyncio
import json
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support import builders
from tests.support.runtime.api_node import CONFIG, SETTLED_S, booted, marks_on, populated
from tests.support.scenarios import virtual_cluster
from tests.support.sim.cluster import Cluster
from tests.support.virtual_time import in_virtual_time
from unmoor.lifecycle.shutdown import node_patches
from unmoor.lifecycle.shutdown.pod_deletion import MAX_CONCURRENT_PODS
from unmoor.model import names
from unmoor.model.kinds import EVENTS, NODES, PODS
from unmoor.policy.shutdown import agent_annotation, status
from unmoor.policy.shutdown.agent_annotation import AgentAnnotation
from unmoor.policy.shutdown.config import Bucket, Config
from unmoor.runtime.ports import ApiError, Unreachable
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.faults.injectors import ApiFaults, FaultyApi
from unmoor.steps import effects

NODE = NODES.ref("a")
ALL_MARKS = {"cordon", "claim", "taint", "condition"}


@in_virtual_time
async def test_node_is_marked_then_each_pod_gets_the_reason_and_is_deleted() -> None:
    async with populated() as cluster, booted(cluster.api, cluster.clock) as agent:
        agent.calls.clear()

        assert await agent.shut_down() == 8
        writes = [item for item in agent.calls if item.verb in {"patch", "delete"}]
        assert [f"{item.verb} {item.ref.name}/{item.subresource}" for item in writes] == [
            *("patch a/", "patch a/status"),
            *("patch web/status", "delete web/", "patch dns/status", "delete dns/"),
        ]
        assert writes[2].body["status"]["message"] == status.TERMINATED_MESSAGE
        assert agent.deleted == [("web", 20), ("dns", 10)]
        assert marks_on(cluster.node("a")) == ALL_MARKS
        assert "Shutdown" in [item.reason for item in await cluster.list_objects(EVENTS)]


@in_virtual_time
async def test_a_phase_of_zero_seconds_forces_no_deletion() -> None:
    config = Config(period_s=30)
    async with populated() as cluster, booted(cluster.api, cluster.clock, "a", config) as agent:
        await agent.shut_down()

        assert agent.deleted == [("web", 30), ("dns", 1)]


@pytest.mark.parametrize("config", [CONFIG, Config()])
@pytest.mark.parametrize("cordoned", ["never", "before", "again"])
@in_virtual_time
async def test_reboot_removes_only_the_agents_marks(config: Config, cordoned: str) -> None:
    user_taints = [{"key": "team", "effect": "NoSchedule"}]
    async with populated() as cluster:
        spec = {"unschedulable": cordoned == "before", "taints": user_taints}
        await cluster.patch(NODE, {"spec": spec})
        async with booted(cluster.api, cluster.clock) as agent:
            await agent.shut_down()
            for value in (False, True) if cordoned == "again" else ():
                await cluster.patch(NODE, {"spec": {"unschedulable": value}})
                await cluster.wait(1)
        async with booted(cluster.api, cluster.clock, "a", config):
            assert marks_on(cluster.node("a")) == (set() if cordoned == "never" else {"cordon"})
            assert cluster.server.get(NODE)["spec"]["taints"] == user_taints


@in_virtual_time
async def test_cordon_renewed_by_user_while_powered_off_stays() -> None:
    async with populated() as cluster:
        async with booted(cluster.api, cluster.clock) as agent:
            await agent.shut_down()
        kubectl = DirectApi(cluster.server, manager="kubectl")
        for value in (None, True):
            await kubectl.patch(NODE, {"spec": {"unschedulable": value}})
        async with booted(cluster.api, cluster.clock):
            assert marks_on(cluster.node("a")) == {"cordon"}


@in_virtual_time
async def test_agent_inherits_the_cordon_of_a_cancelled_command() -> None:
    async with populated() as cluster, booted(cluster.api, cluster.clock) as agent:
        await cluster.patch(NODE, effects.cordon(builders.node(), disruption="d").body)
        await agent.shut_down()
        await cluster.patch(NODE, effects.uncordon((await cluster.list_objects(NODES))[0]).body)
        await cluster.wait(1)
        assert marks_on(cluster.node("a")) == ALL_MARKS

        agent.logind.cancel()
        await cluster.wait(1)
        assert marks_on(cluster.node("a")) == set()


@pytest.mark.parametrize(
    ("after_s", "priority_class", "deleted"),
    [
        (0.5, "", [("web", 20), ("late", 19), ("dns", 10)]),
        (0.5, names.SYSTEM_NODE_CRITICAL, [("web", 20), ("dns", 10), ("late", 10)]),
        (5.5, "", [("web", 20), ("dns", 10), ("late", 8)]),
    ],
)
@in_virtual_time
async def test_a_pod_that_is_bound_after_the_signal_is_terminated(
    after_s: float, priority_class: str, deleted: object
) -> None:
    async with populated() as cluster, booted(cluster.api, cluster.clock) as agent:
        agent.logind.request_shutdown()
        await cluster.wait(after_s)
        await cluster.add_pod("late", "a", priorityClassName=priority_class)
        await agent.shut_down()

        assert (agent.deleted, cluster.pods("late")) == (deleted, [])


@in_virtual_time
async def test_cancel_spares_a_pod_whose_deletion_failed() -> None:
    async with populated() as cluster, booted(cluster.api, cluster.clock) as agent:
        before = cluster.status(PODS, "web")
        agent.inject_error = lambda call: Unreachable("down") if call.verb == "delete" else None
        agent.logind.request_shutdown()
        await cluster.wait(3)
        assert cluster.status(PODS, "web")["reason"] == "Terminated"
        agent.logind.cancel()
        agent.inject_error = lambda _: None
        await cluster.wait(SETTLED_S)

        assert (agent.deleted, cluster.status(PODS, "web")) == ([], before)


@in_virtual_time
async def test_recreated_pod_is_neither_marked_nor_deleted() -> None:
    async with populated() as cluster, booted(cluster.api, cluster.clock) as agent:
        agent.logind.request_shutdown()
        await cluster.wait(1)
        await cluster.delete(PODS.ref("dns", "default"), 0)
        await cluster.add_pod("dns", "b")

        assert await agent.shut_down() == 3
        assert agent.deleted == [("web", 20)]
        assert "reason" not in cluster.status(PODS, "dns")


@in_virtual_time
async def test_finalizer_and_rejected_status_patch_do_not_delay_a_phase() -> None:
    async with populated() as cluster, booted(cluster.api, cluster.clock) as agent:
        await cluster.patch(PODS.ref("web", "default"), {"metadata": {"finalizers": ["a.b/c"]}})
        forbidden = ApiError(403, "Forbidden", "no")
        agent.inject_error = lambda call: (
            forbidden if call.subresource and call.ref.namespace else None
        )

        assert await agent.shut_down() == 8
        assert "pod/default/web: 403 Forbidden: no" in [item.detail for item in agent.lines]


@in_virtual_time
async def test_pods_whose_deletion_keeps_failing_do_not_hold_up_the_others() -> None:
    async with populated() as cluster, booted(cluster.api, cluster.clock) as agent:
        for number in range(MAX_CONCURRENT_PODS):
            await cluster.add_pod(f"guarded-{number}", "a")
        await cluster.wait(1)
        failed = ApiError(500, "InternalError", "failed calling webhook")
        agent.inject_error = lambda call: failed if call.ref.name.startswith("guarded") else None
        await agent.shut_down()

        assert agent.deleted == [("web", 20), ("dns", 10)]


@in_virtual_time
async def test_an_outage_of_the_api_shortens_the_grace() -> None:
    async with populated() as cluster, booted(cluster.api, cluster.clock) as agent:
        back_at = cluster.now_s + 7
        agent.inject_error = lambda _: Unreachable("down") if cluster.now_s < back_at else None
        await agent.shut_down()

        assert agent.deleted == [("web", 13), ("dns", 10)]


@in_virtual_time
async def test_a_pod_with_a_short_grace_is_not_overtaken_during_an_outage_of_the_api() -> None:
    async with populated() as cluster, booted(cluster.api, cluster.clock) as agent:
        await cluster.delete(PODS.ref("web", "default"), 0)
        await cluster.add_pod("brief", "a", terminationGracePeriodSeconds=5)
        await cluster.wait(10)
        back_at = cluster.now_s + 13
        agent.inject_error = lambda _: Unreachable("down") if cluster.now_s < back_at else None
        await agent.shut_down()

        assert agent.deleted == [("brief", 1), ("dns", 10)]


@in_virtual_time
async def test_the_lock_is_held_until_no_volume_is_in_use() -> None:
    cluster = Cluster()
    await cluster.add_node("a")
    await cluster.patch(NODE, {"status": {"volumesInUse": ["kubernetes.io/csi/d^v"]}}, "status")
    async with booted(cluster.api, cluster.clock) as agent:
        delay = asyncio.create_task(agent.shut_down())
        await cluster.wait(2.5)
        await cluster.patch(NODE, {"status": {"volumesInUse": None}}, "status")

        assert await delay == 3


@pytest.mark.parametrize("kept", [["agent"], []], ids=["attached", "not attached"])
@in_virtual_time
async def test_the_volume_of_a_spared_pod_is_not_waited_for(kept: list[str]) -> None:
    cluster = Cluster()
    await cluster.add_node("a")
    for name in ("agent", "db"):
        volume = {"name": "data", "persistentVolumeClaim": {"claimName": name}}
        await cluster.add_pod(name, "a", volumes=[volume])
    await cluster.patch(NODE, {"status": {"volumesInUse": [*kept, "db"]}}, "status")
    async with booted(cluster.api, cluster.clock) as agent:
        delay = asyncio.create_task(agent.shut_down())
        await cluster.wait(1)
        await cluster.delete(PODS.ref("db", "default"), 0)
        await cluster.wait(1.5)
        await cluster.patch(NODE, {"status": {"volumesInUse": kept}}, "status")

        assert await delay == 3


@pytest.mark.parametrize("seed", range(12))
@in_virtual_time
async def test_shutdown_and_cancel_succeed_on_a_faulty_api(seed: int) -> None:
    kinds = ("lost_request", "lost_answer", "conflict", "too_many", "server_error", "watch_cut")
    faults = ApiFaults(**dict.fromkeys(kinds, (1, 12)))
    async with populated() as cluster:
        api = FaultyApi(cluster.api, Random(seed), cluster.clock, faults)
        async with booted(api, cluster.clock) as agent:
            await agent.shut_down()
            agent.logind.cancel()
            await cluster.wait(SETTLED_S)

            assert [pod.name for pod in cluster.pods()] == ["agent", "elsewhere", "static"]
            assert (marks_on(cluster.node("a")), len(agent.logind.locks)) == (set(), 1)


@in_virtual_time
async def test_the_controller_leaves_the_marks_alone() -> None:
    async with virtual_cluster.scenario_cluster() as env:
        (name,) = await env.create_nodes(await env.create_pool("shop"), "m")
        async with booted(env.api, env.clock, name) as agent:
            await agent.shut_down()
            await env.unmoor.stop()
            await env.unmoor.start()
            await env.clock.sleep(2 * SETTLED_S)

            assert marks_on(await env.node(name)) == ALL_MARKS


@pytest.mark.parametrize(
    ("fields", "new_owner"),
    [({"disruption": "d"}, "d"), ({"deleted_at": builders.NOW}, "termination")],
)
def test_a_command_or_a_deletion_inherits_the_cordon(
    fields: dict[str, Any], new_owner: str
) -> None:
    node = builders.node(
        is_cordoned=True, annotations={names.CORDONED: names.SHUTDOWN_CLAIM}, **fields
    )
    patch = node_patches.withdraw(node)

    assert patch is not None
    assert patch.body["metadata"]["annotations"] == {names.CORDONED: new_owner}
    assert "unschedulable" not in patch.body["spec"]


@in_virtual_time
async def test_a_node_that_registers_late_is_annotated_once() -> None:
    cluster, config = Cluster(), Config(by_priority=(Bucket(1000, 7), Bucket(0, 90)))
    async with booted(cluster.api, cluster.clock, "a", config) as agent:
        assert "The node does not exist" in [item.message for item in agent.lines]
        await cluster.add_node("a")
        await cluster.wait(3600)
        (node,) = await cluster.list_objects(NODES)

        assert agent_annotation.read_agent_annotation(node) == AgentAnnotation(
            config, 97, own_pod="default/agent"
        )
        assert sum(item.is_write for item in agent.calls) == 1


KEYS = st.sampled_from(
    list(json.loads(agent_annotation.encode(AgentAnnotation(CONFIG, 5, "e", "a/b"))))
)
VALUES = st.floats() | st.text() | st.just("30s") | st.lists(st.integers())


@given(st.text() | st.dictionaries(KEYS, VALUES, max_size=2).map(json.dumps))
def test_any_annotation_reads_as_settings_that_survive_a_round_trip(text: str) -> None:
    def read(value: str) -> AgentAnnotation | None:
        return agent_annotation.read_agent_annotation(
            builders.node(annotations={names.SHUTDOWN_CONFIG: value})
        )

    result = read(text)

    assert result is not None
    assert read(agent_annotation.encode(result)) == result
