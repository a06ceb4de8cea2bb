"""The drain of one node in virtual time: progress events, result and final state."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest

from tests.support.app.drain_preview import dry_run_drain
from tests.support.local_volumes import BOUND, LOCAL, claim_spec, mount, term, volume_spec
from tests.support.scenarios.virtual_cluster import FAST_DELAYS
from tests.support.virtual_time import until
from unmoor.app.drain import surges
from unmoor.app.drain.progress import format_event, format_result
from unmoor.app.drain.runner import DrainEvent, DrainPorts, DrainResult, NodeDrainer
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.errors import Failure
from unmoor.model import kinds, names
from unmoor.model.core.meta import Ref
from unmoor.model.kinds import EVENTS, JOBS, NODES, PODS, PVCS, VOLUMES
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.runtime.ports import Api, ApiError, DeleteOptions, Query
from unmoor.runtime.recorder import EventRecorder
from unmoor.sim import fixtures, virtual_time
from unmoor.sim.apiserver.pod_admission import REFUSE_PODS
from unmoor.sim.environment import Environment
from unmoor.sim.node.kubelet import HOLLOW_LABEL

APP = "web"


class DrainHarness:
    """A simulated cluster with hollow nodes, in which node "a" is drained."""

    def __init__(self, env: Environment) -> None:
        self.env = env
        self.api: Api = env.api
        self.events: list[DrainEvent] = []

    async def create_node(self, name: str) -> None:
        labels = {HOLLOW_LABEL: names.TRUE, names.INSTANCE_TYPE: "m5.large"}
        await self.api.create(Ref("Node", name), {"metadata": {"name": name, "labels": labels}})

    async def create_workload(self, replicas: int, available: int) -> None:
        labels = {"app": APP}
        pod = {
            "metadata": {"labels": labels},
            "spec": {"containers": [{"name": "c", "image": "c"}]},
        }
        spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": pod}
        meta = {"name": APP, "namespace": "default"}
        await self.api.create(
            Ref("Deployment", APP, namespace="default"), {"metadata": meta, "spec": spec}
        )
        await self.api.create(
            Ref("PodDisruptionBudget", APP, namespace="default"),
            {
                "metadata": meta,
                "spec": {"minAvailable": available, "selector": {"matchLabels": labels}},
            },
        )
        await self.env.clock.sleep(self.startup_s)
        assert len(await self.ready_pods()) == replicas

    startup_s = 5.0

    async def ready_pods(self, node: str = "a") -> list[str]:
        page = await self.api.list(PODS, Query(fields=f"spec.nodeName={node}"))
        return [pod.name for pod in page.items if pod.is_ready]

    async def drain(
        self,
        *,
        deadline_s: float | None = None,
        timeout_s: float | None = None,
        surge: bool = False,
    ) -> DrainResult:
        recorder = EventRecorder(self.api, self.env.clock)
        ports = DrainPorts(self.api, self.env.clock, recorder)
        drainer = NodeDrainer(ports, "a", self.events.append)
        if surge:
            drainer.enable_surges("all", 60)
        result = await drainer.run(deadline_s=deadline_s, timeout_s=timeout_s)
        await recorder.flush()
        return result

    def printed_lines(self) -> list[str]:
        return [format_event(event).partition(" ")[2] for event in self.events]


def run_scenario(scenario: Callable[[DrainHarness], Awaitable[None]]) -> None:
    """Run a scenario in a new cluster with one node, "a"."""

    async def main() -> None:
        async with _harness() as harness:
            await scenario(harness)

    virtual_time.run(main())


@asynccontextmanager
async def _harness() -> AsyncIterator[DrainHarness]:
    types = {instance_type.name: instance_type for instance_type in ec2_types()}
    async with Environment(1, cloud=SimulatedCloud, types=types, delays=FAST_DELAYS) as env:
        harness = DrainHarness(env)
        await harness.create_node("a")
        yield harness


async def create_surging_workload(harness: DrainHarness) -> None:
    await harness.create_workload(1, available=1)
    annotations = {"metadata": {"annotations": {names.SURGE: "true"}}}
    await harness.api.patch(Ref("Deployment", APP, namespace="default"), annotations)


def test_surge_moves_a_single_replica_past_its_pdb() -> None:
    async def scenario(harness: DrainHarness) -> None:
        await create_surging_workload(harness)
        await harness.create_node("b")
        preview = await dry_run_drain(harness.api, "a", harness.env.clock.now(), surge=True)

        result = await harness.drain(surge=True)

        assert [pod.action for pod in preview.pods] == ["surged"]
        assert (result.is_drained, len(await harness.ready_pods("b"))) == (True, 1)
        assert any("is replaced by a ready pod" in line for line in harness.printed_lines())

    run_scenario(scenario)


def test_surge_passes_min_available_and_warns_of_an_empty_dir() -> None:
    async def scenario(harness: DrainHarness) -> None:
        server = harness.env.server
        template = fixtures.pod_template(APP, {}, volumes=[{"name": "data", "emptyDir": {}}])
        server.create(*fixtures.workload(kinds.DEPLOYMENTS, APP, "default", template, replicas=1))
        server.create(*fixtures.pdb(APP, "default", APP, minAvailable=1))
        await harness.env.clock.sleep(harness.startup_s)
        await harness.create_node("b")

        [preview] = (
            await dry_run_drain(harness.api, "a", harness.env.clock.now(), surge=True)
        ).pods

        assert preview.action == "surged"
        assert "emptyDir" in preview.reason
        assert (await harness.drain(surge=True, timeout_s=60)).is_drained

    run_scenario(scenario)


@pytest.mark.parametrize(("surge", "fewest"), [(True, 2), (False, 0)])
def test_surge_moves_the_members_of_a_quorum_one_at_a_time(surge, fewest) -> None:
    async def scenario(harness: DrainHarness) -> None:
        env, template, counts = harness.env, fixtures.pod_template(APP, {}), set()
        env.server.create(
            *fixtures.workload(kinds.STATEFUL_SETS, APP, "default", template, replicas=3)
        )
        await env.clock.sleep(10)
        await harness.create_node("b")
        preview = await dry_run_drain(harness.api, "a", env.clock.now(), surge=surge)

        def count_ready(*_):
            counts.add(sum(p.is_ready and not p.is_deleting for p in env.ctx.store.sorted(PODS)))

        env.ctx.store.subscribe(count_ready)

        result = await harness.drain(surge=surge, timeout_s=120)

        assert (result.is_drained, min(counts)) == (True, fewest)
        assert [w.fewest_ready for w in preview.workloads.values()] == ([] if surge else [fewest])

    run_scenario(scenario)


@pytest.mark.parametrize("ending", ["surge timeout", "drain timeout", "interrupt"])
def test_surge_without_room_is_undone_however_the_drain_ends(ending: str) -> None:
    async def scenario(harness: DrainHarness) -> None:
        await create_surging_workload(harness)
        before = await harness.ready_pods()

        timeout_s = 20 if ending == "drain timeout" else None
        task = asyncio.create_task(harness.drain(surge=True, timeout_s=timeout_s))
        if ending == "interrupt":
            await harness.env.clock.sleep(20)
            task.cancel()
        await asyncio.wait({task})
        await harness.env.clock.sleep(5)

        pods = (await harness.api.list(PODS)).items
        assert [(pod.name, pod.is_released) for pod in pods] == [(before[0], False)]
        assert "returned pod default/" in harness.printed_lines()[-1]
        if ending == "surge timeout":
            assert "was not scheduled within 1m" in task.result().blockers[0]

    run_scenario(scenario)


def test_a_refused_patch_of_a_surge_ends_the_drain_before_the_cordon() -> None:
    class Refusing(ApiMiddleware):
        async def _intercept(self, call, send):
            if (call.verb, call.ref.kind) == ("patch", "Pod"):
                raise ApiError(422, "Invalid", "policy 'labels' denied request")
            return await send()

    async def scenario(harness: DrainHarness) -> None:
        await create_surging_workload(harness)
        api = Refusing(harness.api)
        ports = DrainPorts(api, harness.env.clock, EventRecorder(api, harness.env.clock))
        drainer = NodeDrainer(ports, "a", harness.events.append)
        drainer.enable_surges("all", 60)

        [preview] = (await dry_run_drain(api, "a", harness.env.clock.now(), surge=True)).pods
        result = await drainer.run(deadline_s=None, timeout_s=None)

        assert (preview.action, result.is_drained, result.is_cordoned) == ("held", False, False)
        assert all("policy 'labels'" in text for text in (preview.reason, *result.blockers))

    run_scenario(scenario)


def test_undoing_a_surge_evicts_a_pod_whose_replica_set_is_gone() -> None:
    async def scenario(harness: DrainHarness) -> None:
        await harness.create_workload(2, available=1)
        name, *_ = await harness.ready_pods()
        labels = {names.POD_TEMPLATE_HASH: None, names.SURGING: "drain"}
        metadata = {"labels": labels, "annotations": {names.SURGE_HASH: "gone"}}
        await harness.api.patch(PODS.ref(name, "default"), {"metadata": metadata})

        notes = await surges.restore_pods(harness.api, harness.env.clock, "a", moves := [])

        assert [(move.pod, move.method) for move in moves] == [(name, "drain")]
        assert notes == [
            f"evicted pod default/{name}, which is not needed: its ReplicaSet was deleted"
        ]

    run_scenario(scenario)


def test_pods_are_evicted_within_pdb_and_progress_is_reported() -> None:
    async def scenario(harness: DrainHarness) -> None:
        await harness.create_workload(2, available=1)
        await harness.create_node("b")

        result = await harness.drain()

        assert result.is_drained
        assert result.moved == 2
        assert (result.remaining, result.blockers) == ((), ())
        assert harness.printed_lines()[0] == "node/a cordoned"
        by_pod = [event.state for event in harness.events if event.pod]
        assert by_pod.count("gone") == 2
        assert by_pod.count("terminating") == 2
        for pod in {event.pod for event in harness.events if event.pod}:
            states = [event.state for event in harness.events if event.pod == pod]
            assert states in (
                ["waiting", "terminating", "gone"],
                ["waiting", "held", "terminating", "gone"],
            )
        assert "held" in by_pod
        assert format_result(result) == f"node/a drained: 2 pods in {result.duration_s:g} s"
        assert await harness.ready_pods("a") == []
        assert len(await harness.ready_pods("b")) == 2
        events = (await harness.api.list(EVENTS.raw())).items
        assert sum(event["reason"] == "Evicted" for event in events) == 2

    run_scenario(scenario)


@pytest.mark.slow
def test_timeout_reports_blockers() -> None:
    async def scenario(harness: DrainHarness) -> None:
        await harness.create_workload(2, available=2)

        result = await harness.drain(timeout_s=3600.0)

        assert not result.is_drained
        assert result.duration_s == 3600.0
        assert result.remaining is not None
        assert len(result.remaining) == 2
        assert len(result.blockers) == 2
        assert all("is blocked by PDB default/web" in reason for reason in result.blockers)
        assert format_result(result).startswith(
            "node/a not drained after 3600 s; remaining pods: default"
        )
        assert len(await harness.ready_pods()) == 2
        # Each pod is reported as blocked once, regardless of retries.
        assert [event.state for event in harness.events].count("held") == 2
        blocked_lines = [line for line in harness.printed_lines() if " blocked " in line]
        assert [line.partition(": 0 disruptions allowed")[0] for line in blocked_lines] == [
            f"pod {pod} is blocked by PDB default/web" for pod in result.remaining
        ]

    run_scenario(scenario)


def test_deadline_overrides_pdb() -> None:
    async def scenario(harness: DrainHarness) -> None:
        await harness.create_workload(2, available=2)

        result = await harness.drain(deadline_s=60.0)

        assert result.is_drained
        assert 59.0 <= result.duration_s < 75.0
        assert any("deleting it regardless of its PDB" in line for line in harness.printed_lines())

    run_scenario(scenario)


def test_existing_user_cordon_is_not_claimed() -> None:
    async def scenario(harness: DrainHarness) -> None:
        await harness.api.patch(Ref("Node", "a"), {"spec": {"unschedulable": True}})

        result = await harness.drain()

        node = await harness.api.get(Ref("Node", "a"))
        assert result.is_drained
        assert harness.printed_lines()[0] == "node/a already cordoned"
        assert names.CORDONED not in node["metadata"].get("annotations", {})

    run_scenario(scenario)


def test_daemonset_pods_are_not_waited_for() -> None:
    async def scenario(harness: DrainHarness) -> None:
        labels = {"app": "agent"}
        pod = {
            "metadata": {"labels": labels},
            "spec": {"containers": [{"name": "c", "image": "c"}]},
        }
        await harness.api.create(
            Ref("DaemonSet", "agent", namespace="default"),
            {
                "metadata": {"name": "agent", "namespace": "default"},
                "spec": {"selector": {"matchLabels": labels}, "template": pod},
            },
        )
        await harness.env.clock.sleep(harness.startup_s)

        result = await harness.drain()

        assert result.is_drained
        assert result.moved == 0
        assert len(await harness.ready_pods()) == 1

    run_scenario(scenario)


@pytest.mark.parametrize(
    ("finalizers", "expected"),
    [
        ([], ["deleted"]),
        (["example.com/keep"], ["finished: waiting for finalizers: example.com/keep"]),
    ],
)
def test_terminal_pod_kept_by_finalizer_is_finished(
    finalizers: list[str], expected: list[str]
) -> None:
    async def scenario(harness: DrainHarness) -> None:
        spec = {"nodeName": "a", "containers": [{"name": "c", "image": "c"}]}
        meta = {"name": "one", "namespace": "default", "finalizers": finalizers}
        await harness.api.create(
            Ref("Pod", "one", namespace="default"), {"metadata": meta, "spec": spec}
        )
        await harness.env.clock.sleep(harness.startup_s)

        result = await harness.drain()

        assert result.is_drained
        suffixes = [line.partition("pod default/one ")[2] for line in harness.printed_lines()]
        assert [suffix for suffix in suffixes if suffix][2:] == expected

    run_scenario(scenario)


def test_pod_that_completes_during_drain_is_finished() -> None:
    async def scenario(harness: DrainHarness) -> None:
        await harness.create_workload(1, available=1)
        (pod,) = await harness.ready_pods()

        def complete_once_blocked(event: DrainEvent) -> None:
            harness.events.append(event)
            if event.state == "held":
                ref = Ref("Pod", pod, namespace="default")
                body = {"status": {"phase": "Succeeded"}}
                harness.env.server.patch(ref, body, subresource="status")

        ports = DrainPorts(
            harness.api, harness.env.clock, EventRecorder(harness.api, harness.env.clock)
        )
        result = await NodeDrainer(ports, "a", complete_once_blocked).run(
            deadline_s=None, timeout_s=600.0
        )

        assert result.is_drained
        assert [event.state for event in harness.events if event.pod][-1] == "finished"

    run_scenario(scenario)


def test_undecodable_pod_blocks_drain_and_dry_run() -> None:
    async def scenario(harness: DrainHarness) -> None:
        undecodable = Ref("Pod", "odd", namespace="default")
        container = {"name": "c", "image": "c"}
        spec = {"nodeName": "a", "hostNetwork": "yes", "containers": [container]}
        meta = {"name": "odd", "namespace": "default"}
        await harness.api.create(undecodable, {"metadata": meta, "spec": spec})
        dry_run = await dry_run_drain(harness.api, "a", harness.env.clock.now())
        assert [(prediction.pod, prediction.action) for prediction in dry_run.pods] == [
            ("default/odd", "held")
        ]
        assert not dry_run.is_drainable

        result = await harness.drain(timeout_s=60.0)

        assert not result.is_drained
        assert result.remaining == ("default/odd",)
        (reason,) = [blocker for blocker in result.blockers if "delete the pod" in blocker]
        assert '`$.spec.hostNetwork` (value: "yes")' in reason

        await harness.api.delete(undecodable, DeleteOptions(grace_s=0))
        assert (await harness.drain()).is_drained

    run_scenario(scenario)


def test_node_deletion_aborts_drain() -> None:
    async def scenario(harness: DrainHarness) -> None:
        def delete_once_cordoned(event: DrainEvent) -> None:
            harness.events.append(event)
            if event.state == "cordoned":
                harness.env.server.delete(Ref("Node", "a"), DeleteOptions())

        recorder = EventRecorder(harness.api, harness.env.clock)
        ports = DrainPorts(harness.api, harness.env.clock, recorder)
        await harness.create_workload(1, available=1)

        result = await NodeDrainer(ports, "a", delete_once_cordoned).run(
            deadline_s=None, timeout_s=600.0
        )

        assert not result.is_drained
        assert "the node no longer exists" in result.blockers
        assert result.duration_s < 1.0

    run_scenario(scenario)


def test_forbidden_cordon_aborts_drain() -> None:
    class ForbiddingApi:
        """Forwards all calls, but forbids patches."""

        def __init__(self, api: Api) -> None:
            self._api = api

        def __getattr__(self, name: str) -> object:
            return getattr(self._api, name)

        async def patch(self, ref: Ref, *_: object, **__: object) -> object:
            raise ApiError(403, "Forbidden", f"you may not patch {ref}")

    async def scenario(harness: DrainHarness) -> None:
        harness.api = ForbiddingApi(harness.api)  # type: ignore[assignment]

        with pytest.raises(Failure, match="cannot cordon node/a: you may not patch node/a"):
            await harness.drain()

    run_scenario(scenario)


def test_timeout_before_first_reconcile_gives_unknown_result() -> None:
    async def scenario(harness: DrainHarness) -> None:
        result = await harness.drain(timeout_s=0.0)

        assert (result.is_drained, result.is_cordoned, result.remaining) == (False, None, None)
        assert result.blockers == ("the node's pods had not been listed yet",)
        assert format_result(result) == "node/a not drained after 0 s; remaining pods: unknown"
        node = await harness.api.get(Ref("Node", "a"))
        assert "unschedulable" not in node["spec"]

    run_scenario(scenario)


def test_empty_node_reports_wait_after_cordon() -> None:
    async def scenario(harness: DrainHarness) -> None:
        result = await harness.drain()

        assert result.is_drained
        assert result.duration_s == 5.0
        _, note = harness.printed_lines()
        assert note == (
            "node/a: node a has no pods to evict; waiting until its cordon is 5s old, since pods "
            "bound just before it may still appear"
        )

    run_scenario(scenario)


def test_stuck_pod_is_not_counted_as_moved() -> None:
    async def scenario(harness: DrainHarness) -> None:
        await harness.create_workload(1, available=0)
        (pod,) = await harness.ready_pods()
        harness.env.kubelets.crash("a", for_s=3600.0)

        result = await harness.drain()

        assert [event.state for event in harness.events if event.pod] == [
            "waiting",
            "terminating",
            "stuck",
        ]
        (stuck,) = [line for line in harness.printed_lines() if " stuck " in line]
        assert stuck.startswith(f"pod default/{pod} has been stuck terminating since ")
        assert "check its finalizers" in stuck
        assert result.is_drained
        assert (result.moved, result.remaining, result.abandoned) == (0, (), (f"default/{pod}",))
        summary = format_result(result)
        assert summary == (
            f"node/a drained: 0 pods in {result.duration_s:g} s; stopped waiting for 1 pod: "
            f"default/{pod}"
        )

    run_scenario(scenario)


def test_stuck_pod_is_not_counted_as_remaining() -> None:
    async def scenario(harness: DrainHarness) -> None:
        await harness.create_workload(2, available=1)
        harness.env.kubelets.crash("a", for_s=3600.0)

        result = await harness.drain(timeout_s=200.0)

        assert not result.is_drained
        assert [len(pods or ()) for pods in (result.remaining, result.abandoned)] == [1, 1]
        assert result.remaining != result.abandoned
        (blocker,) = result.blockers
        assert "is blocked by PDB default/web" in blocker

    run_scenario(scenario)


@pytest.mark.parametrize(("min_available", "is_drainable"), [(0, True), (1, False)])
def test_dry_run_counts_bare_pods_together(min_available: int, *, is_drainable: bool) -> None:
    """The server admits each dry run alone, but nothing restores the PDB after the first."""

    async def scenario(harness: DrainHarness) -> None:
        spec = {"nodeName": "a", "containers": [{"name": "c", "image": "c"}]}
        for name in ("one", "two"):
            await harness.api.create(
                *fixtures.manifest(PODS, name, spec, "default", labels={"app": "bare"})
            )
        await harness.api.create(
            *fixtures.pdb("bare", "default", "bare", minAvailable=min_available)
        )
        await harness.env.clock.sleep(60)
        dry_run = await dry_run_drain(harness.api, "a", harness.env.clock.now())

        assert dry_run.is_drainable == is_drainable
        assert (
            any("PDB default/bare" in p.reason for p in dry_run.pods if p.action == "held")
            is not is_drainable
        )

    run_scenario(scenario)


def test_dry_run_expects_a_pinned_pod_to_be_evicted_as_the_drain_does() -> None:
    async def scenario(harness: DrainHarness) -> None:
        server, on_a = harness.env.server, {names.HOSTNAME: "a"}
        server.patch(NODES.ref("a"), {"metadata": {"labels": on_a}})
        template = fixtures.pod_template(APP, {}, nodeSelector=on_a)
        server.create(*fixtures.workload(kinds.STATEFUL_SETS, APP, "default", template, replicas=2))
        await harness.env.clock.sleep(10)

        preview = await dry_run_drain(harness.api, "a", harness.env.clock.now(), surge=True)

        assert [pod.action for pod in preview.pods] == ["evicted", "evicted"]
        assert "it can run only on this node" in preview.pods[1].reason
        assert [outcome.fewest_ready for outcome in preview.workloads.values()] == [0]
        assert (await harness.drain(surge=True, timeout_s=120)).is_drained

    run_scenario(scenario)


def test_dry_run_names_a_failing_job_and_a_pinned_template() -> None:
    async def scenario(harness: DrainHarness) -> None:
        pod = {
            "nodeName": "a",
            "restartPolicy": "Never",
            "containers": [{"name": "c", "image": "c"}],
        }
        spec = {"backoffLimit": 0, "template": {"spec": pod}}
        await harness.api.create(*fixtures.manifest(JOBS, "run", spec, "default"))
        await until(harness.env.server, harness.ready_pods, 60)

        dry_run = await dry_run_drain(harness.api, "a", harness.env.clock.now())

        failure, pinned = dry_run.notes
        assert "fails Job default/run" in failure
        assert "binds every replacement pod to node a" in pinned

    run_scenario(scenario)


def test_dry_run_names_a_pod_whose_owner_cannot_create_pods() -> None:
    async def scenario(harness: DrainHarness) -> None:
        await harness.create_workload(1, available=0)
        clock = harness.env.clock
        assert not (await dry_run_drain(harness.api, "a", clock.now())).notes
        change = {"metadata": {"annotations": {REFUSE_PODS: "denied"}}, "spec": {"replicas": 2}}
        await harness.api.patch(Ref("Deployment", APP, namespace="default"), change)
        await clock.sleep(30)

        [note] = (await dry_run_drain(harness.api, "a", clock.now())).notes

        assert "will not come back after its eviction" in note
        assert "denied" in note

    run_scenario(scenario)


def test_dry_run_names_the_annotations_that_a_manual_drain_ignores() -> None:
    async def scenario(harness: DrainHarness) -> None:
        await harness.create_workload(1, available=0)
        protect = {"metadata": {"annotations": {names.DO_NOT_DISRUPT: "true"}}}
        [pod] = (await harness.api.list(PODS, Query())).items
        for ref in (NODES.ref("a"), PODS.ref(pod.name, pod.namespace)):
            await harness.api.patch(ref, protect)

        dry_run = await dry_run_drain(harness.api, "a", harness.env.clock.now())

        assert names.DO_NOT_DISRUPT in dry_run.pods[0].reason
        assert [names.DO_NOT_DISRUPT in note for note in dry_run.notes] == [True]

    run_scenario(scenario)


def test_a_member_does_not_wait_for_one_that_can_only_return_to_its_node() -> None:
    async def scenario(harness: DrainHarness) -> None:
        env, spec = harness.env, volume_spec(LOCAL, term("a"))
        env.server.patch(NODES.ref("a"), {"metadata": {"labels": {names.HOSTNAME: "a"}}})
        for name in (f"data-{APP}-0", f"data-{APP}-1"):
            env.server.create(VOLUMES.ref(name), {"metadata": {"name": name}, "spec": spec})
            claim = {"metadata": {"name": name, "annotations": BOUND}, "spec": claim_spec(name)}
            env.server.create(PVCS.ref(name, "default"), claim)
        claims = [{"metadata": {"name": "data"}, "spec": claim_spec("")}]
        template = fixtures.pod_template(APP, {})
        members = {"replicas": 2, "volumeClaimTemplates": claims}
        env.server.create(
            *fixtures.workload(kinds.STATEFUL_SETS, APP, "default", template, **members)
        )
        await env.clock.sleep(60)
        assert sum(pod.is_ready for pod in env.ctx.store.pods_on("a")) == 2

        result = await harness.drain(surge=True, timeout_s=120)

        assert result.is_drained

    run_scenario(scenario)


def test_a_drain_and_its_dry_run_name_the_pod_with_a_local_volume() -> None:
    async def scenario(harness: DrainHarness) -> None:
        server, spec = harness.env.server, volume_spec(LOCAL, term("a"))
        server.patch(NODES.ref("a"), {"metadata": {"labels": {names.HOSTNAME: "a"}}})
        server.create(VOLUMES.ref("disk"), {"metadata": {"name": "disk"}, "spec": spec})
        claim = {"metadata": {"name": "data", "annotations": BOUND}, "spec": claim_spec("disk")}
        server.create(PVCS.ref("data", "default"), claim)
        pod = fixtures.pod_spec(nodeName="a", volumes=[mount("data")])
        server.create(*fixtures.bare_pod("db", "default", pod))

        preview = await dry_run_drain(harness.api, "a", harness.env.clock.now())
        result = await harness.drain()

        note = "pod default/db has a local volume (claim data), so it can run on no other node"
        assert note in "\n".join(preview.notes)
        assert note in "\n".join(harness.printed_lines())
        assert result.is_drained

    run_scenario(scenario)
