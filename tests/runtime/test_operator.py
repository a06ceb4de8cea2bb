"""The assembled operator: sync, leader election, live settings and clean shutdown."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from tests.support.runtime.loop_harness import ON_NODES, NullRecorder
from tests.support.runtime.scripted_api import (
    ScriptedApi,
    SlowRequest,
    WatchCut,
    advance_time,
    api_error,
)
from unmoor.model.config.settings import CONFIG_MAP_NAME, Settings
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import CONFIG_MAPS, NODES, Resource, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import OperatorIdentity, View
from unmoor.runtime.leader_election import LeaseTimes
from unmoor.runtime.operator import Operator, OperatorOptions, OperatorPorts
from unmoor.runtime.ports import Unreachable
from unmoor.runtime.reconcile.loop import InlineExecutor
from unmoor.runtime.reconcile.reconciler import Reconciler
from unmoor.sim.virtual_time import VirtualClock, run
from unmoor.steps.effects import Patch
from unmoor.steps.step import Step

SETTINGS = (CONFIG_MAP_NAME, "karpenter")


class OperatorHarness:
    """An operator with one reconciler, which labels each node once; ``steps`` records its calls."""

    def __init__(self, api: ScriptedApi, identity: str = "one", **options: Any) -> None:
        self.api = api
        self.reports: list[str] = []
        self.leadership: list[bool] = []
        self.lease_problems: list[str] = []
        self.steps: list[tuple[float, str, Settings]] = []
        self.operator = Operator(
            OperatorPorts(
                api=api,
                clock=VirtualClock(),
                executor=InlineExecutor(),
                recorder=NullRecorder(),
                jitter=lambda: 1.0,
            ),
            OperatorOptions(identity=identity, watched=(NODES, CONFIG_MAPS), **options),
            report=self._report,
            on_leadership=self.leadership.append,
            on_lease_problem=self.lease_problems.append,
        )
        self.task: asyncio.Task[None] | None = None

    def _report(self, resource: Resource[Any], problem: str) -> None:
        self.reports.append(f"{resource.plural}: {problem}")

    def _step(self, view: View, key: Any, _memory: Any, moment: Moment) -> Step[Any]:
        self.steps.append((moment.mono, key, view.settings))
        node = view.node(key)
        if node is None or node.metadata.labels:
            return Step()
        body = {"metadata": {"labels": {"seen-by": self.operator.options.identity}}}
        return Step(effects=(Patch(ref=object_ref(node), body=body),))

    def start(self) -> None:
        reconciler = Reconciler(name="mark", step=self._step, watches=ON_NODES)
        self.task = asyncio.create_task(self.operator.run((reconciler,)))

    async def stop(self) -> None:
        assert self.task is not None
        self.task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await self.task

    @property
    def settings(self) -> Settings:
        return self.operator.store.settings

    def configure(self, **data: str) -> None:
        """Write the settings ConfigMap."""
        keys = {name.replace("__", "."): value for name, value in data.items()}
        self.api.put("ConfigMap", *SETTINGS, data=keys)


def run_operator(
    scenario: Callable[[OperatorHarness], Awaitable[None]],
    *,
    before: Callable[[ScriptedApi], object] = lambda _: None,
    **options: Any,
) -> OperatorHarness:
    api = ScriptedApi()
    api.put("Node", "a")
    before(api)

    async def main() -> OperatorHarness:
        env = OperatorHarness(api, **options)
        env.start()
        await scenario(env)
        await env.stop()
        assert asyncio.all_tasks() == {asyncio.current_task()}
        return env

    return run(main())


def holder(api: ScriptedApi) -> str:
    lease: JSON = api.objects["Lease"]["karpenter", "unmoor"]
    return str(lease["spec"]["holderIdentity"])


def seen_by(api: ScriptedApi) -> dict[str, str]:
    nodes = api.objects["Node"].values()
    return {n["metadata"]["name"]: n["metadata"].get("labels", {}).get("seen-by") for n in nodes}


# Lifecycle


def test_operator_syncs_leads_reconciles_and_releases_the_lease() -> None:
    async def scenario(env: OperatorHarness) -> None:
        was_ready = env.operator.is_ready
        await advance_time(1.0)
        assert (was_ready, env.operator.is_ready) == (False, True)
        assert holder(env.api) == "one"
        env.api.put("Node", "b")
        await advance_time(1.0)
        assert seen_by(env.api) == {"a": "one", "b": "one"}

    env = run_operator(scenario)
    assert holder(env.api) == ""
    assert env.reports == []
    assert env.leadership == [False, True]


def test_nothing_is_reconciled_before_sync() -> None:
    async def scenario(env: OperatorHarness) -> None:
        await advance_time(29.0)
        assert env.steps == []
        assert env.api.objects["Lease"] == {}
        await advance_time(2.0)
        assert [key for _, key, _ in env.steps][:1] == ["a"]

    run_operator(scenario, before=lambda api: api.inject("list", None, SlowRequest(30.0)))


def test_without_leader_election_it_reconciles_at_once() -> None:
    async def scenario(env: OperatorHarness) -> None:
        await advance_time(1.0)
        assert seen_by(env.api) == {"a": "one"}

    env = run_operator(scenario, lease=None)
    assert env.api.objects["Lease"] == {}
    assert env.leadership == [True]


def test_leadership_changes_are_reported() -> None:
    async def scenario(env: OperatorHarness) -> None:
        await advance_time(1.0)
        lost = [Unreachable("no route")] * 9
        env.api.inject("get", *lost)
        await advance_time(14.0)
        assert env.leadership == [False, True, False]
        assert set(env.lease_problems) == {
            "failed to acquire or renew lease/karpenter/unmoor: no route"
        }
        assert env.reports == []  # lease errors are not watch errors
        await advance_time(30.0)

    assert run_operator(scenario).leadership == [False, True, False, True]


def test_standby_syncs_but_reconciles_only_after_takeover() -> None:
    api = ScriptedApi()
    api.put("Node", "a")

    async def main() -> None:
        first, second = OperatorHarness(api, "one"), OperatorHarness(api, "two")
        first.start()
        await advance_time(0.5)
        second.start()
        await advance_time(60.0)
        assert second.operator.is_ready
        assert second.steps == []
        await first.stop()
        api.put("Node", "b")
        await advance_time(LeaseTimes().retry_s + 0.1)
        assert seen_by(api) == {"a": "one", "b": "two"}
        assert {key for _, key, _ in second.steps} == {"a", "b"}
        await second.stop()

    run(main())


def test_stop_during_an_effect_is_clean() -> None:
    async def scenario(env: OperatorHarness) -> None:
        await advance_time(5.0)
        assert [verb for _, verb, _ in env.api.calls if verb == "patch"]

    env = run_operator(scenario, before=lambda api: api.inject("patch", SlowRequest(3600.0)))
    assert holder(env.api) == ""
    assert seen_by(env.api) == {"a": None}


def test_a_stop_before_it_is_synced_is_clean() -> None:
    async def scenario(_: OperatorHarness) -> None:
        await advance_time(5.0)

    env = run_operator(
        scenario, before=lambda api: api.inject("list", SlowRequest(3600.0), SlowRequest(3600.0))
    )
    assert env.api.objects["Lease"] == {}


# Settings


def test_settings_are_loaded_before_the_first_step() -> None:
    def before(api: ScriptedApi) -> None:
        api.put("ConfigMap", *SETTINGS, data={"batchMaxDuration": "20s"})
        api.put("ConfigMap", "other", "karpenter", data={"batchMaxDuration": "30s"})
        api.put("ConfigMap", CONFIG_MAP_NAME, "elsewhere", data={"batchMaxDuration": "40s"})

    async def scenario(env: OperatorHarness) -> None:
        await advance_time(1.0)
        assert env.steps[0][2].batch_max_duration_s == 20.0

    run_operator(scenario, before=before)


def test_settings_change_requeues_all_keys() -> None:
    async def scenario(env: OperatorHarness) -> None:
        await advance_time(10.0)
        env.steps.clear()
        env.configure(batchMaxDuration="20s")
        await advance_time(10.0)
        assert [(at, key) for at, key, _ in env.steps] == [(10.0, "a")]
        assert env.settings.batch_max_duration_s == 20.0

    run_operator(scenario)


def test_a_bad_value_keeps_the_last_good_one_and_is_reported() -> None:
    async def scenario(env: OperatorHarness) -> None:
        await advance_time(1.0)
        env.configure(batchMaxDuration="20s", batchIdleDuration="2s")
        await advance_time(1.0)
        env.configure(batchMaxDuration="soon", batchIdleDuration="3s")
        await advance_time(1.0)
        assert env.settings.batch_max_duration_s == 20.0
        assert env.settings.batch_idle_duration_s == 3.0
        [report] = env.reports
        assert "data[batchMaxDuration] is 'soon'" in report
        env.configure()
        await advance_time(1.0)
        assert env.settings.batch_max_duration_s == 10.0

    run_operator(scenario)


def test_undecodable_or_deleted_config_map_keeps_settings() -> None:
    async def scenario(env: OperatorHarness) -> None:
        env.configure(batchMaxDuration="20s")
        await advance_time(1.0)
        env.api.unreadable.add(("ConfigMap", SETTINGS[::-1]))
        env.configure(batchMaxDuration="30s")
        await advance_time(1.0)
        assert env.settings.batch_max_duration_s == 20.0
        env.api.unreadable.clear()
        env.api.remove("ConfigMap", *SETTINGS)
        await advance_time(1.0)
        assert env.settings.batch_max_duration_s == 20.0
        assert env.reports[-1].startswith(
            "configmaps: configmap/karpenter-global-settings: deleted; the last settings stay"
        )

    run_operator(scenario)


def test_unchanged_settings_requeue_nothing() -> None:
    async def scenario(env: OperatorHarness) -> None:
        env.configure(batchMaxDuration="20s")
        await advance_time(10.0)
        env.steps.clear()
        env.api.put("ConfigMap", *SETTINGS, meta={"labels": {"a": "b"}})
        await advance_time(10.0)
        assert env.steps == []

    run_operator(scenario)


@pytest.mark.parametrize(("override", "cluster"), [("", "harbour"), ("quay", "quay")])
def test_cluster_name_comes_from_settings_unless_overridden(override: str, cluster: str) -> None:
    async def scenario(env: OperatorHarness) -> None:
        env.configure(aws__clusterName="harbour")
        await advance_time(1.0)
        assert env.operator.store.identity == OperatorIdentity(
            cluster, "", modes=("standalone",), skips_surge_kinds=True
        )

    run_operator(scenario, cluster=override)


def test_list_and_watch_errors_are_reported_and_retried() -> None:
    def before(api: ScriptedApi) -> None:
        api.inject("list", api_error(500, "InternalError"))
        api.inject("watch", WatchCut(0), WatchCut(0, api_error(410, "Expired")))

    async def scenario(env: OperatorHarness) -> None:
        await advance_time(30.0)
        env.api.put("Node", "b")
        await advance_time(1.0)
        assert seen_by(env.api) == {"a": "one", "b": "one"}

    env = run_operator(scenario, before=before)
    assert len(env.reports) == 2
