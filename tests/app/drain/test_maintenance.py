"""``unmoor drain --exec`` on a simulated cluster, in virtual time."""

import asyncio

import pytest

from tests.support.app.maintenance import ALL, Connection, with_cluster
from unmoor.analysis.maintenance.next_step import Request
from unmoor.analysis.maintenance.record import Phase
from unmoor.model import kinds, names
from unmoor.model.kinds import NODES, PODS
from unmoor.sim import fixtures
from unmoor.sim.node.kubelet import READY


@with_cluster
async def test_every_node_is_rebooted_in_turn_and_progress_is_shown(cluster):
    result = await cluster.run()

    cluster.assert_finished()
    assert (result.done, result.unfinished, result.not_begun) == ([*ALL], {}, [])
    assert [cluster.env.host(name).boots for name in ALL] == [1, 1, 1]
    first, second, _ = (event for event in cluster.events if event.state == "started")
    assert (first.message, first.remaining_s) == ("node 1 of 3", None)
    assert second.message.startswith("node 2 of 3, about ")
    assert second.remaining_s == pytest.approx(2 * (second.at - first.at).total_seconds(), abs=1)


@pytest.mark.parametrize(
    ("node", "stored"),
    [
        ("b", Phase.STARTING),
        ("b", Phase.DRAINING),
        ("b", "exitCode"),
        ("b", Phase.RETURNING),
        ("b", Phase.RECOVERING),
        ("b", Phase.DONE),
        ("c", Phase.CLEANING),
    ],
)
@with_cluster
async def test_a_run_that_is_killed_after_any_write_resumes(cluster, node, stored):
    await cluster.kill_when(lambda: f'"{stored}"' in cluster.get_stored(node))

    await cluster.run()

    cluster.assert_finished()


@pytest.mark.parametrize("moment", ["surge", "command", "removal of the marks"])
@with_cluster
async def test_a_run_that_is_killed_within_a_step_resumes(cluster, moment):
    conditions = {
        "surge": lambda: any(pod.is_released for pod in cluster.store.sorted(PODS)),
        "command": lambda: "b" in cluster.executed,
        "removal of the marks": lambda: "c" in cluster.executed and not cluster.get_stored("a"),
    }
    await cluster.kill_when(conditions[moment])

    result = await cluster.run()

    cluster.assert_finished()
    assert result.done == [*ALL]


@pytest.mark.parametrize(
    ("reboots", "asked", "executed"),
    [
        (True, Request.RERUN, "abc"),
        (False, Request.RERUN, "abc"),
        (False, Request.ASSUME_DONE, "ac"),
    ],
)
@with_cluster
async def test_an_unknown_outcome_needs_a_request(cluster, reboots, asked, executed):
    """The run is killed between storing the start of the command and starting it."""
    if not reboots:
        cluster.exit_with()
    await cluster.kill_when(lambda: Phase.RUNNING in cluster.get_stored("b"), reboots=reboots)

    error = await cluster.fail(reboots=reboots)

    assert "--rerun" in error
    assert (cluster.executed, cluster.cordoned) == (["a"], ["b"])
    await cluster.run(reboots=reboots, request=asked)
    cluster.assert_finished(executed)


@with_cluster
async def test_a_new_boot_id_overrules_a_request_to_rerun(cluster):
    await cluster.kill_when(lambda: "exitCode" in cluster.get_stored("a"))
    await cluster.until(lambda: cluster.env.host("a").boots == 1)

    await cluster.run(request=Request.RERUN)

    cluster.assert_finished()


@pytest.mark.parametrize(
    ("reboots", "code", "message", "phase"),
    [
        (False, 3, "the command exited with 3 on node/b", Phase.FAILED),
        (False, 255, "the outcome of the command on node/b is unknown", Phase.RUNNING),
        (False, -9, "unknown: the command was ended by signal 9", Phase.RUNNING),
        (True, 127, "the command exited with 127 on node/b", Phase.FAILED),
        (True, 0, "after 2m30s (--wait-timeout), node/b has not rebooted", Phase.RUNNING),
    ],
)
@with_cluster
async def test_the_first_failure_stops_the_run(cluster, reboots, code, message, phase):
    cluster.exit_with(b=code)

    error = await cluster.fail("bc", reboots=reboots)

    assert message in error
    assert (cluster.executed, cluster.cordoned, cluster.phases) == (["b"], ["b"], {"b": phase})


@pytest.mark.parametrize(("command", "executed"), [("patch", "abbc"), ("corrected", "abbac")])
@with_cluster
async def test_a_failed_command_runs_again_and_another_runs_everywhere(cluster, command, executed):
    cluster.exit_with(b=1)
    await cluster.fail(reboots=False)
    cluster.exit_with()

    await cluster.run(reboots=False, command=command)

    cluster.assert_finished(executed)


@with_cluster
async def test_a_command_that_hangs_is_stopped(cluster):
    cluster.command = lambda _node: asyncio.Event().wait()

    error = await cluster.fail(reboots=False)

    assert "unknown: the command was ended by signal 15" in error
    assert [event.message for event in cluster.events if event.message.endswith(("m", ")"))] == [
        "the command has run for 1m",
        "the command has run for 2m",
        "stopping the command after 2m10s (--exec-timeout)",
    ]


@with_cluster
async def test_a_node_whose_kubelet_the_command_stopped_stays_cordoned(cluster):
    async def stop_kubelet(node):
        cluster.env.kubelets.crash(node, 3600)
        return 0

    cluster.command = stop_kubelet

    error = await cluster.fail(reboots=False)

    assert "node/a has not renewed its Lease after the command" in error
    assert (cluster.executed, cluster.cordoned) == (["a"], ["a"])


@with_cluster
async def test_pods_that_do_not_return_stop_the_run_until_it_is_told_to_go_on(cluster):
    async def break_pods(node):
        cluster.patch_node(node, metadata={"labels": {READY: "false"}})
        return await cluster.reboot(node)

    cluster.command = break_pods

    error = await cluster.fail()

    assert "DaemonSet default/agent is not ready on the node" in error
    assert "StatefulSet default/db has 2 of 3 pods ready" in error
    assert (cluster.executed, cluster.phases) == (["a"], {"a": Phase.RECOVERING})
    assert (await cluster.run("a", request=Request.ASSUME_DONE)).done == ["a"]


@with_cluster
async def test_no_node_starts_while_another_is_not_ready(cluster):
    cluster.env.host("c").power_off()
    await cluster.until(lambda: not cluster.store.node("c").is_ready)

    error = await cluster.fail("a")

    assert "not all nodes are Ready: c" in error
    assert (cluster.cordoned, cluster.phases) == ([], {})


@with_cluster
async def test_an_unfinished_node_stops_other_runs_until_it_is_given_up(cluster):
    cluster.exit_with(a=1)
    await cluster.fail("a", reboots=False)

    error = await cluster.fail("b", reboots=False)

    assert "node/a is unfinished in another run (phase Failed" in error
    assert "`kubectl annotate node a unmoor.dev/maintenance-`" in error
    annotations = {names.MAINTENANCE: None}
    cluster.patch_node("a", metadata={"annotations": annotations}, spec={"unschedulable": None})
    await cluster.until(lambda: cluster.count_ready()["db"] == 3)
    await cluster.run("b", reboots=False)
    cluster.assert_finished("ab")


@pytest.mark.parametrize(("second", "executed"), [("c", "ab"), ("ab", "ab")])
@with_cluster
async def test_runs_that_start_together_take_one_node_at_a_time(cluster, second, executed):
    await asyncio.gather(cluster.run("ab"), cluster.run(second), return_exceptions=True)

    cluster.assert_finished(executed)


@with_cluster
async def test_a_cordon_that_the_run_found_stays(cluster):
    cluster.env.server.create(*fixtures.hollow_node("d"))
    cluster.patch_node("d", spec={"unschedulable": True})

    result = await cluster.run("cd")

    assert (cluster.executed, cluster.cordoned, cluster.phases) == (["c", "d"], ["d"], {})
    assert result.cordoned == ["d"]


@with_cluster
async def test_a_node_whose_pods_have_no_room_is_not_started(cluster):
    container = {"name": "main", "image": "big", "resources": {"requests": {"cpu": "10"}}}
    cluster.deploy(kinds.STATEFUL_SETS, "big", {"containers": [container]}, replicas=3)
    await cluster.until(lambda: cluster.count_ready()["big"] == 3)

    error = await cluster.fail()

    assert "1 pod would have nowhere to go" in error
    assert "Insufficient cpu" in error
    assert (cluster.cordoned, cluster.phases) == ([], {})
    assert (await cluster.run(allows_pending=True)).done == [*ALL]


@with_cluster
async def test_the_run_outlasts_a_reboot_of_the_api_server(cluster):
    api = Connection(cluster.env.api)

    async def reboot_control_plane(node):
        api.is_cut = True
        asyncio.get_running_loop().call_later(60, setattr, api, "is_cut", False)
        return await cluster.reboot(node)

    cluster.command = reboot_control_plane

    await cluster.run("a", api=api)

    cluster.assert_finished("a")


@pytest.mark.parametrize("deleted", ["a", "b"])
@with_cluster
async def test_a_deleted_node_stops_the_run_only_in_its_own_turn(cluster, deleted):
    async def delete(_node):
        cluster.env.server.delete(NODES.ref(deleted))
        return 0

    cluster.env.server.create(*fixtures.hollow_node("d"))
    cluster.command = delete

    if deleted == "a":
        assert "node/a was deleted in phase Running" in await cluster.fail("ab", reboots=False)
    else:
        assert (await cluster.run("ab", reboots=False)).skipped == ["b"]
    assert cluster.executed == ["a"]


@pytest.mark.parametrize(
    "text", ["", "{", '{"phase":"Later"}', pytest.param('{"x":' + "[" * 200_000, id="deep")]
)
@with_cluster
async def test_an_invalid_record_is_named(cluster, text):
    cluster.patch_node("c", metadata={"annotations": {names.MAINTENANCE: text}})

    error = await cluster.fail("a")

    assert "annotation unmoor.dev/maintenance of node/c is invalid" in error
    assert cluster.cordoned == []
