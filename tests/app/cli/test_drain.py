"""``unmoor drain`` as a subprocess against a loopback API server."""

import asyncio
import json
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import msgspec
import pytest

from tests.support.app import loopback_cluster
from tests.support.app.drain import TIMEOUT_S, drain, start, wait_for_exit
from tests.support.app.loopback_cluster import LoopbackCluster
from tests.support.kube.listener import Listener, pump
from tests.support.real_time import wait_until
from unmoor.model.core.meta import Ref
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import PODS
from unmoor.runtime.ports import Query
from unmoor.sim import fixtures

PDBS_ONLY = ("--ignore-floors", "--allow-pending")
RESUME = (
    "  run `unmoor drain a --ignore-floors --allow-pending` to resume, or `kubectl uncordon a` to "
    "cancel"
)


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[LoopbackCluster]:
    async with loopback_cluster.serve_cluster(tmp_path) as served:
        await served.create_node("a")
        yield served


async def wait_for_pods(cluster: LoopbackCluster, count: int, node: str = "a") -> None:
    def is_ready() -> bool:
        if len(cluster.running_pods(node)) != count:
            return False
        pdbs = list(cluster.server.store.tables["PodDisruptionBudget"].objects.values())
        return all(b.get("status", {}).get("currentHealthy") == count for b in pdbs)

    await wait_until(f"{count} pods run and are counted", is_ready)


def is_cordoned(cluster: LoopbackCluster, node: str) -> bool:
    return bool(cluster.server.get(Ref("Node", node))["spec"].get("unschedulable"))


async def test_drain_respects_pdb_and_leaves_node_cordoned(cluster: LoopbackCluster) -> None:
    await cluster.create_deployment("web", 2, available=1)
    await wait_for_pods(cluster, 2)
    await cluster.create_node("b")

    code, lines, err = await drain(cluster, "node/a", *PDBS_ONLY)

    assert code == 0
    records = [json.loads(line) for line in err.splitlines()]
    assert [(r["message"], r["workload"]) for r in records] == [("moved pod", "Deployment/web")] * 2
    assert lines[0] == "node/a cordoned"
    assert sum(line.endswith(" deleted") for line in lines) == 2
    assert lines[-1].startswith("node/a drained: 2 pods in ")
    assert cluster.running_pods("a") == []
    assert is_cordoned(cluster, "a")
    assert not is_cordoned(cluster, "b")


@pytest.mark.slow
async def test_history_shows_a_forced_drain(cluster: LoopbackCluster) -> None:
    await cluster.create_deployment("web", 2, available=2)
    await wait_for_pods(cluster, 2)
    pods = cluster.running_pods("a")

    _, _, err = await drain(cluster, "a", *PDBS_ONLY, "--deadline", "1s")

    logged = [json.loads(line) for line in err.splitlines() if line.startswith("{")]
    stored = json.loads((await cluster.run("history", "--pods", "-o", "json")).stdout)["moves"]
    assert sorted(move["pod"] for move in stored) == sorted(pods)
    for line, move in zip(logged, stored, strict=True):
        assert move.items() < line.items()
        assert (move["action"], move["overriddenBy"]) == ("Deleted", "unmoor drain --deadline")
        assert move["overridden"] == ["PDB web", "grace period"]
    text = (await cluster.run("history", "--node", "a")).stdout
    assert "1 manual drain moved 2 pods." in text
    assert "forced: unmoor drain --deadline overrode the protections of 2 pods" in text


@pytest.mark.slow
async def test_a_drain_that_cannot_be_stored_says_so(cluster: LoopbackCluster) -> None:
    await cluster.create_deployment("web", 1)
    await wait_for_pods(cluster, 1)
    await cluster.create_node("b")
    cluster.forbidden.add(("create", "Disruption"))

    code, _, err = await drain(cluster, "a", *PDBS_ONLY)

    record, warning = err.splitlines()
    assert (code, json.loads(record)["action"]) == (0, "Evicted")
    assert warning.startswith("warning: unmoor history will not show this drain")


@pytest.mark.slow
async def test_blocked_drain_exits_1_names_pdb_and_skips_later_nodes(
    cluster: LoopbackCluster,
) -> None:
    await cluster.create_deployment("web", 2, available=2)
    await wait_for_pods(cluster, 2)
    await cluster.create_node("b")

    # The first eviction is tried five seconds after the cordon.
    code, lines, err = await drain(cluster, "a", "b", *PDBS_ONLY, "--timeout", "20s", "-o", "json")

    events = [json.loads(line) for line in lines]
    assert code == 1
    first, *pods, advice, not_started = err.splitlines()
    assert first == "unmoor: node/a is not drained and stays cordoned"
    assert len(pods) == 2
    assert all("is blocked by PDB default/web: 0 disruptions" in pod for pod in pods)
    assert advice == RESUME
    assert not_started == "  not started: b"
    assert {"node": "a", "state": "cordoned"}.items() <= events[0].items()
    assert {event["state"] for event in events[:-1]} == {"cordoned", "waiting", "held"}
    assert events[-1]["drained"] == []
    assert events[-1]["not_begun"] == ["b"]
    assert len(events[-1]["nodes"][0]["left"]) == 2
    assert len(cluster.running_pods("a")) == 2
    assert not is_cordoned(cluster, "b")


async def test_interrupt_prints_state_and_next_steps(cluster: LoopbackCluster) -> None:
    await cluster.create_deployment("web", 2, available=2)
    await wait_for_pods(cluster, 2)
    process = await start(cluster, "a", *PDBS_ONLY)
    await wait_until("the cordon", lambda: is_cordoned(cluster, "a"))
    assert process.stdout is not None
    seen = await asyncio.wait_for(process.stdout.readuntil(b" is blocked"), TIMEOUT_S)

    process.send_signal(signal.SIGINT)
    process.send_signal(signal.SIGTERM)  # `timeout` signals the process and its group
    code, _, err = await wait_for_exit(process)

    assert b"node/a cordoned" in seen
    assert code == 1
    assert err == (f"unmoor: interrupted: node/a stays cordoned with 2 pods remaining\n{RESUME}\n")
    assert is_cordoned(cluster, "a")


async def test_interrupted_dry_run_exits_1(cluster: LoopbackCluster) -> None:
    cluster.hanging_kinds.add("Node")
    process = await start(cluster, "a", "--dry-run")
    await wait_until("a request hangs", lambda: cluster.hanging_requests > 0)

    process.send_signal(signal.SIGINT)

    assert await wait_for_exit(process) == (1, [], "unmoor: interrupted: nothing was changed\n")


async def test_interrupt_still_prints_json_summary(cluster: LoopbackCluster) -> None:
    await cluster.create_deployment("web", 2, available=2)
    await wait_for_pods(cluster, 2)
    await cluster.create_node("b")
    process = await start(cluster, "a", "b", *PDBS_ONLY, "-o", "json")
    assert process.stdout is not None
    await asyncio.wait_for(process.stdout.readuntil(b'"held"'), TIMEOUT_S)

    process.send_signal(signal.SIGINT)
    code, lines, err = await wait_for_exit(process)

    last = json.loads(lines[-1])
    assert code == 1
    assert (last["interrupted"], last["drained"], last["not_begun"]) == (True, [], ["b"])
    (node,) = last["nodes"]
    assert (node["node"], node["is_drained"], node["is_cordoned"]) == ("a", False, True)
    assert len(node["left"]) == 2
    assert err.splitlines()[-1] == "  not started: b"


@pytest.mark.parametrize(
    ("timeout", "expected"),
    [
        ("0", "must be greater than 0; omit --timeout to wait indefinitely"),
        ("5", "5 s is too short: a drain waits at least 5 s after the cordon"),
        ("300ms", "0.3 s is too short"),
    ],
)
async def test_too_short_timeout_is_rejected(
    cluster: LoopbackCluster,
    timeout: str,  # noqa: ASYNC109
    expected: str,
) -> None:
    code, _, err = await drain(cluster, "a", "--timeout", timeout)

    assert code == 2
    assert expected in err
    assert not is_cordoned(cluster, "a")


@pytest.mark.slow
async def test_result_is_unknown_if_pods_were_never_listed(cluster: LoopbackCluster) -> None:
    cluster.hanging_kinds.add("Pod")

    code, lines, err = await drain(
        cluster, "a", "--allow-pending", "--timeout=5100ms", "-o", "json"
    )

    (node,) = json.loads(lines[-1])["nodes"]
    assert code == 1
    assert (node["is_cordoned"], node["left"]) == (None, None)
    assert err.startswith("unmoor: node/a is not drained and was not changed\n")
    assert err.endswith("  run `unmoor drain a --allow-pending` to retry\n")
    assert not is_cordoned(cluster, "a")


class Relay(Listener):
    """A TCP proxy that can be closed."""

    def __init__(self, port: int) -> None:
        super().__init__()
        self._target = port

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        upstream_reader, upstream_writer = await asyncio.open_connection("127.0.0.1", self._target)
        self.writers.add(upstream_writer)
        await asyncio.gather(pump(reader, upstream_writer), pump(upstream_reader, writer))


async def test_api_outage_is_reported_once(cluster: LoopbackCluster) -> None:
    await cluster.create_deployment("web", 2, available=2)
    await wait_for_pods(cluster, 2)
    config = json.loads(cluster.kubeconfig.read_text())
    endpoint = config["clusters"][0]["cluster"]
    async with Relay(int(endpoint["server"].rpartition(":")[2])) as relay:
        endpoint["server"] = f"https://127.0.0.1:{relay.port}"
        cluster.kubeconfig.write_text(json.dumps(config))
        process = await start(cluster, "a", *PDBS_ONLY)
        assert process.stdout is not None
        seen = await asyncio.wait_for(process.stdout.readuntil(b" is blocked"), TIMEOUT_S)
    seen += await asyncio.wait_for(process.stdout.readuntil(b"; retrying."), TIMEOUT_S)

    process.send_signal(signal.SIGINT)
    code, lines, err = await wait_for_exit(process)

    output = seen.decode() + "\n".join(lines)
    assert code == 1
    assert output.count("node/a: the API server is unreachable: ") == 1
    assert " Press Ctrl-C to stop and leave the node as it is" in output
    assert "cannot watch" not in output
    assert "Error" not in output
    assert "stays cordoned with 2 pods remaining" in err


async def test_dry_run_queries_server_without_writing(cluster: LoopbackCluster) -> None:
    await cluster.create_deployment("web", 2, available=1)
    await wait_for_pods(cluster, 2)
    web = Ref("Deployment", "web", namespace="default")
    await wait_until(
        "the Deployment counts both pods",
        lambda: cluster.server.get(web).get("status", {}).get("availableReplicas") == 2,
    )
    written = set()
    cluster.server.observers.append(lambda resource, _record: written.add(resource.kind))

    code, lines, _ = await drain(cluster, "a", *PDBS_ONLY, "--dry-run")

    assert code == 0
    assert lines[0] == "node/a would be cordoned"
    assert [line.split()[:2] for line in lines[1:3]] == [["would", "evict"]] * 2
    assert lines[3] == (
        "  note: PDB default/web allows 1 disruption at a time, and covers 2 pods on this node"
    )
    assert lines[4] == "  nothing was changed"
    assert len(cluster.running_pods("a")) == 2
    assert written <= {"Lease"}, "only the kubelets write"
    assert not is_cordoned(cluster, "a")


@pytest.mark.slow
async def test_risky_pods_are_listed_before_first_eviction(
    cluster: LoopbackCluster,
) -> None:
    meta = {
        "name": "lonely",
        "namespace": "default",
        "annotations": {"karpenter.sh/do-not-evict": "true"},
    }
    spec = {
        "containers": [{"name": "c", "image": "c"}],
        "volumes": [{"name": "scratch", "emptyDir": {}}],
    }
    bare_pod = Ref("Pod", "lonely", namespace="default")
    await cluster.api.create(bare_pod, {"metadata": meta, "spec": spec})
    await wait_until("the pod runs", lambda: cluster.running_pods("a") == ["lonely"])

    flags = ("--force", "--delete-emptydir-data", "--ignore-daemonsets")
    _, dry_run, _ = await drain(cluster, "a", *flags, "--dry-run")
    code, lines, _ = await drain(cluster, "a", *flags, "-o", "json")

    assert dry_run[1].split(maxsplit=3)[3] == (
        "grace period 30 s, it has no controller and is not recreated, its emptyDir data is lost, "
        "it is annotated karpenter.sh/do-not-evict, which a manual drain ignores"
    )
    events = [json.loads(line) for line in lines]
    assert code == 0
    assert (events[0]["state"], events[1]["state"]) == ("note", "cordoned")
    assert events[0]["message"] == (
        "evicted anyway: 1 without a controller (default/lonely); "
        "1 with emptyDir data that is lost (default/lonely); "
        "1 annotated karpenter.sh/do-not-evict (default/lonely)"
    )
    expected_pods = ["default/lonely"]
    assert events[-1]["nodes"][0]["caveats"] == {
        "bare": expected_pods,
        "do-not-evict": expected_pods,
        "emptyDir": expected_pods,
    }


async def create_risky_pod(cluster: LoopbackCluster, node: str) -> None:
    spec = fixtures.pod_spec(nodeName=node, volumes=[{"name": "scratch", "emptyDir": {}}])
    await cluster.api.create(*fixtures.bare_pod("lonely", "default", spec))


BARE = "1 pod without a controller (default/lonely); add --force to accept that"
EMPTY_DIR = (
    "1 pod with emptyDir data that is lost (default/lonely); add --delete-emptydir-data to accept "
    "that"
)


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (("b",), f"b: {BARE}; {EMPTY_DIR}"),
        (("b", "--force"), f"b: {EMPTY_DIR}"),
        (("a", "b", "--delete-emptydir-data", "--ignore-floors"), f"a, b: {BARE}"),
    ],
    ids=["no flag", "one flag", "on a later node"],
)
async def test_losses_without_their_flags_are_refused_before_any_cordon(
    cluster: LoopbackCluster, arguments: tuple[str, ...], expected: str
) -> None:
    await cluster.create_node("b")
    await create_risky_pod(cluster, "b")

    result = await drain(cluster, *arguments)

    assert result == (1, [], f"unmoor: cannot drain {expected}; nothing was changed\n")
    assert not any(is_cordoned(cluster, name) for name in "ab")


async def test_a_bare_pod_that_arrives_after_the_cordon_stops_the_drain(
    cluster: LoopbackCluster,
) -> None:
    process = await start(cluster, "a", "--delete-emptydir-data")
    await wait_until("the cordon", lambda: is_cordoned(cluster, "a"))

    await create_risky_pod(cluster, "a")

    code, _, err = await wait_for_exit(process)
    assert (code, err) == (1, f"unmoor: cannot drain a: {BARE}\n")
    assert "deletionTimestamp" not in cluster.server.get(PODS.ref("lonely", "default"))["metadata"]


async def test_dry_run_names_the_missing_flag(cluster: LoopbackCluster) -> None:
    await create_risky_pod(cluster, "a")

    code, lines, _ = await drain(cluster, "a", "--force", "--dry-run", "-o", "json")

    (pod,) = json.loads(lines[0])["pods"]
    assert (code, pod["what"]) == (1, "held")
    assert pod["why"] == "its emptyDir data is lost, which needs --delete-emptydir-data"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flags", "fewest"), [((), 2), (("--surge",), 2), (("--ignore-floors",), 0)]
)
async def test_floors_are_kept_unless_ignored(
    cluster: LoopbackCluster, flags: tuple[str, ...], fewest: int
) -> None:
    await cluster.create_deployment("web", 2)
    await wait_for_pods(cluster, 2)
    await cluster.create_node("b")
    counts = set()

    def count_ready(*_: object) -> None:
        pods = msgspec.convert(cluster.server.list(PODS, Query()).items, list[Pod], strict=False)
        counts.add(sum(pod.is_ready and not pod.is_deleting for pod in pods))

    await wait_until("both pods are ready", lambda: count_ready() or 2 in counts)
    counts.clear()
    cluster.server.observers.append(count_ready)

    code, _, _ = await drain(cluster, "a", *flags)

    assert (code, min(counts)) == (0, fewest)


async def test_a_role_that_cannot_keep_floors_is_told_the_flag(cluster: LoopbackCluster) -> None:
    cluster.forbidden.add(("list", "StatefulSet"))

    code, _, err = await drain(cluster, "a")

    assert (code, is_cordoned(cluster, "a")) == (1, False)
    assert "statefulsets" in err
    assert "add --ignore-floors" in err


@pytest.mark.parametrize("flags", [(), ("--ignore-floors",)])
async def test_a_drain_without_room_is_refused(
    cluster: LoopbackCluster, flags: tuple[str, ...]
) -> None:
    await cluster.create_deployment("web", 1)
    await wait_for_pods(cluster, 1)
    await cluster.create_node("b")
    [pod] = cluster.running_pods("a")

    code, _, err = await drain(cluster, "a", "b", *flags)
    dry_code, dry_run, _ = await drain(cluster, "a", "b", *flags, "--dry-run")

    lack = (
        f"1 pod would have nowhere to go (default/{pod}): 0/2 nodes are available: 2 node(s) were"
    )
    assert (code, dry_code) == (1, 1)
    assert err.startswith(f"unmoor: cannot drain a, b: {lack} unschedulable; nothing was changed\n")
    assert "--allow-pending" in err
    assert any(line.startswith(f"  refused: {lack}") for line in dry_run)
    assert not any(is_cordoned(cluster, name) for name in "ab")


async def test_dry_run_exits_1_if_eviction_is_blocked(cluster: LoopbackCluster) -> None:
    scratch = [{"name": "scratch", "emptyDir": {}}]
    await cluster.create_deployment("web", 1, available=1, volumes=scratch)
    await wait_for_pods(cluster, 1)

    code, lines, err = await drain(
        cluster, "a", *PDBS_ONLY, "--delete-emptydir-data", "--dry-run", "-o", "json"
    )

    (pod,) = json.loads(lines[0])["pods"]
    assert code == 1
    assert pod["what"] == "held"
    assert pod["why"].endswith("; its emptyDir data is lost")
    assert err == "unmoor: evictions would be blocked on a; nothing was changed\n"


@pytest.mark.slow
async def test_closed_stdout_causes_no_traceback(cluster: LoopbackCluster) -> None:
    await cluster.create_deployment("web", 2, available=2)
    await wait_for_pods(cluster, 2)
    process = await start(cluster, "a", *PDBS_ONLY, "--timeout", "6s")
    assert process.stdout is not None
    await asyncio.wait_for(process.stdout.readline(), TIMEOUT_S)

    process.stdout._transport.close()  # type: ignore[attr-defined]
    assert process.stderr is not None
    err = await asyncio.wait_for(process.stderr.read(), TIMEOUT_S)

    assert await process.wait() == 1
    assert b"Traceback" not in err


async def test_missing_node_fails_before_any_change(cluster: LoopbackCluster) -> None:
    code, _, err = await drain(cluster, "a", "nope")

    assert code == 1
    assert err == "unmoor: node/nope not found; see `kubectl get nodes`\n"
    assert not is_cordoned(cluster, "a")


async def test_forbidden_cordon_fails_immediately(cluster: LoopbackCluster) -> None:
    cluster.forbidden.add(("patch", "Node"))

    code, _, err = await drain(cluster, "a")

    assert code == 1
    assert err == "unmoor: cannot cordon node/a: you may not patch nodes\n"


async def test_selector_drains_only_matching_nodes(cluster: LoopbackCluster) -> None:
    for name in ("c", "b"):
        await cluster.create_node(name)
        cluster.server.patch(Ref("Node", name), {"metadata": {"labels": {"old": "yes"}}})

    code, lines, err = await drain(cluster, "-l", "old=yes", "--dry-run", "-o", "json")
    assert (code, [json.loads(line)["node"] for line in lines]) == (0, ["b", "c"])
    assert err.startswith("2 nodes selected: b")

    code, lines, _ = await drain(cluster, "-l", "old=yes", "-o", "json")
    assert (code, json.loads(lines[-1])["drained"]) == (0, ["b", "c"])
    assert [is_cordoned(cluster, name) for name in "abc"] == [False, True, True]


@pytest.mark.parametrize(
    ("selector", "code", "expected"), [("x=y", 1, "no node matches"), ("x in (", 2, "'x in ('")]
)
async def test_unusable_selector_changes_nothing(
    cluster: LoopbackCluster, selector: str, code: int, expected: str
) -> None:
    actual, _, err = await drain(cluster, "-l", selector)

    assert actual == code
    assert expected in err
    assert not is_cordoned(cluster, "a")
