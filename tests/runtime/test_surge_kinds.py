"""The controller always watches Deployments, and the other kinds of a surge only on demand."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from tests.support.sim.simulated_cluster import BESIDE, with_cluster
from unmoor.drain.facts import batches
from unmoor.drain.surges import surge_eligibility
from unmoor.model import kinds, names
from unmoor.runtime.middleware import ApiMiddleware
from unmoor.runtime.operator import Operator, OperatorOptions, OperatorPorts
from unmoor.runtime.ports import ApiError
from unmoor.runtime.reconcile.loop import InlineExecutor
from unmoor.runtime.recorder import EventRecorder
from unmoor.runtime.surge_kinds import DEPLOYMENTS_NOT_PERMITTED, SERVICES_NOT_PERMITTED

WEB = kinds.DEPLOYMENTS.ref("web", "default")


class RestrictedApi(ApiMiddleware):
    def __init__(self, api, *forbidden):
        super().__init__(api)
        self.forbidden = {resource.kind for resource in forbidden}

    async def _intercept(self, call, send):
        if call.ref.kind in self.forbidden:
            raise ApiError(403, "Forbidden", f"cannot {call.verb} {call.ref.kind}")
        return await send()


@asynccontextmanager
async def run_operator(cluster, api):
    """Yield the store and the warnings of a controller, which must start within a second."""
    cluster.add_pool(is_adopted=False)
    cluster.add_node("a")
    cluster.deploy(replicas=4)
    cluster.server.patch(WEB, {"spec": {"strategy": {"rollingUpdate": {"maxUnavailable": 3}}}})
    await cluster.run_for(10)
    clock, warnings, started = cluster.env.clock, [], []
    ports = OperatorPorts(
        api=api,
        clock=clock,
        executor=InlineExecutor(),
        recorder=EventRecorder(api, clock),
        jitter=cluster.env.rng.random,
    )
    operator = Operator(
        ports,
        OperatorOptions(api=cluster.env.ctx.store.identity.api, lease=None),
        report=lambda _, text: warnings.append(text),
        on_leadership=started.append,
    )
    task = asyncio.create_task(operator.run(()))
    await cluster.until(lambda: started, 1)
    yield operator.store, warnings
    task.cancel()
    await asyncio.wait({task})


def get_pod(view):
    return view.sorted(kinds.PODS)[0]


@with_cluster(BESIDE)
async def test_deployments_are_watched_although_nothing_surges(cluster):
    api = RestrictedApi(cluster.env.api, kinds.NETWORK_POLICIES)

    async with run_operator(cluster, api) as (view, warnings):
        assert (batches.get_batch_size(view, get_pod(view)), warnings) == (3, [])
        assert not surge_eligibility.is_possible(view)


@with_cluster(BESIDE)
async def test_an_older_role_gives_one_warning_for_each_kind_and_the_default_limit(cluster):
    api = RestrictedApi(cluster.env.api, *kinds.SURGE_RESOURCES)

    async with run_operator(cluster, api) as (view, warnings):
        await cluster.run_for(120)
        assert batches.get_batch_size(view, get_pod(view)) == 1

        api.forbidden.clear()
        await cluster.until(lambda: batches.get_batch_size(view, get_pod(view)) == 3)
        assert sorted(warnings) == [DEPLOYMENTS_NOT_PERMITTED, SERVICES_NOT_PERMITTED]


@pytest.mark.parametrize("resource", kinds.SURGE_RESOURCES, ids=lambda resource: resource.plural)
@with_cluster(BESIDE)
async def test_no_surge_starts_before_each_kind_is_listed(cluster, resource):
    api = RestrictedApi(cluster.env.api, resource)

    async with run_operator(cluster, api) as (view, _):
        cluster.annotate(kinds.NAMESPACES.ref("default"), {names.SURGE: "true"})
        await cluster.run_for(5)
        assert surge_eligibility.decide(view, get_pod(view)).keeps_node

        api.forbidden.clear()
        await cluster.until(lambda: surge_eligibility.will_surge(view, get_pod(view)))
