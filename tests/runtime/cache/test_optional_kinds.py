"""CapacityBuffers are read in the version that is served, and their absence stops nothing."""

import asyncio

import pytest
from msgspec import Raw
from msgspec.structs import replace

from tests.support.capacity_buffers import capacity_buffer
from tests.support.sim.simulated_cluster import BESIDE, with_cluster
from unmoor.model.kinds import CAPACITY_BUFFERS, NODES, POD_GROUPS
from unmoor.policy.provisioning.buffers import read_buffers
from unmoor.runtime.cache.informer import FORBIDDEN_GRACE_S, OPTIONAL_KIND_RETRY_S, Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import ApiError
from unmoor.snapshot import loader
from unmoor.snapshot.completeness import find_missing_kinds
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.sources import live
from unmoor.snapshot.types import Inventory


class BufferGate:
    """Passes requests on, but lists CapacityBuffers only in ``version``. Others get ``code``."""

    def __init__(self, cluster, code, version=""):
        self._api, self.code, self.version = cluster.env.api, code, version
        self.watch = self._api.watch
        body = capacity_buffer(replicas=1) | {"metadata": {"name": "spare"}}
        cluster.server.create(CAPACITY_BUFFERS.ref("spare", "default"), body)

    async def list(self, resource, *args, **options):
        if resource.kind == CAPACITY_BUFFERS.kind:
            if resource.version != self.version:
                raise ApiError(self.code, "", "refused")
            resource = replace(resource, version=CAPACITY_BUFFERS.version)
        return await self._api.list(resource, *args, **options)


@pytest.mark.parametrize("code", [403, 404])
@pytest.mark.parametrize("version", ["v1alpha1", "v1beta1"])
@with_cluster(BESIDE)
async def test_the_informer_starts_without_buffers_and_finds_them_later(cluster, code, version):
    api, store, reports = BufferGate(cluster, code), Store(), []
    informer = Informer(
        api, store, cluster.env.clock, jitter=lambda: 0.5, report=lambda _, m: reports.append(m)
    )
    task = asyncio.create_task(informer.run([NODES, CAPACITY_BUFFERS]))
    await cluster.run_for(1)
    assert informer.is_synced
    assert ("grant list and watch on capacitybuffers" in str(reports)) == (code == 403)
    assert ("cannot be listed: forbidden" in str(read_buffers(store).problems)) == (code == 403)

    api.code, api.version = 404, version
    await cluster.run_for(OPTIONAL_KIND_RETRY_S + 1)
    task.cancel()

    assert list(store.all(CAPACITY_BUFFERS)) == [("default", "spare")]
    assert not store.decode_errors(CAPACITY_BUFFERS)


class RestartingApi:
    """Ends its watches at ``restart``, and then answers 403 while ``is_forbidden`` is set."""

    def __init__(self, cluster):
        self._api, self._restarted = cluster.env.api, asyncio.Event()
        self.is_forbidden, self.refusals = False, 0

    def restart(self):
        self.is_forbidden = True
        self._restarted.set()

    def _authorize(self):
        self.refusals += self.is_forbidden
        if self.is_forbidden:
            raise ApiError(403, "Forbidden", "refused")

    async def list(self, *args, **options):
        self._authorize()
        return await self._api.list(*args, **options)

    async def watch(self, *args, **options):
        self._authorize()
        await self._restarted.wait()
        self._authorize()
        async for event in self._api.watch(*args, **options):
            yield event


async def start_informer(cluster, api, resource):
    store, reports = Store(), []
    informer = Informer(
        api, store, cluster.env.clock, jitter=lambda: 0.5, report=lambda _, m: reports.append(m)
    )
    task = asyncio.create_task(informer.run([resource]))
    await cluster.run_for(6)
    return task, store, reports


def add_buffer(cluster):
    body = capacity_buffer(replicas=1) | {"metadata": {"name": "spare"}}
    cluster.server.create(CAPACITY_BUFFERS.ref("spare", "default"), body)


@pytest.mark.parametrize("resource", [CAPACITY_BUFFERS, NODES], ids=lambda r: r.plural)
@with_cluster(BESIDE)
async def test_a_brief_403_holds_nothing_and_gives_no_advice(cluster, resource):
    api = RestartingApi(cluster)
    task, store, reports = await start_informer(cluster, api, resource)

    api.restart()
    await cluster.run_for(20)
    assert not store.decode_errors(resource)
    api.is_forbidden = False
    add_buffer(cluster)
    cluster.server.create(NODES.ref("a"), {"metadata": {"name": "a"}})
    await cluster.run_for(11)
    task.cancel()

    assert len(store.all(resource)) == 1
    assert reports
    assert "grant" not in str(reports)


@pytest.mark.parametrize("resource", [CAPACITY_BUFFERS, NODES], ids=lambda r: r.plural)
@with_cluster(BESIDE)
async def test_a_lasting_403_names_the_permission(cluster, resource):
    api = RestartingApi(cluster)
    task, store, reports = await start_informer(cluster, api, resource)

    api.restart()
    await cluster.run_for(FORBIDDEN_GRACE_S + 11)
    refusals = api.refusals
    await cluster.run_for(OPTIONAL_KIND_RETRY_S / 2)
    task.cancel()

    assert f"grant list and watch on {resource.plural}" in reports[-1]
    is_optional = resource is CAPACITY_BUFFERS
    assert bool(store.decode_errors(resource)) == (api.refusals == refusals) == is_optional


@with_cluster(BESIDE)
async def test_a_403_at_the_start_is_retried_soon(cluster):
    api = RestartingApi(cluster)
    api.restart()
    add_buffer(cluster)
    task, store, _ = await start_informer(cluster, api, CAPACITY_BUFFERS)
    assert store.decode_errors(CAPACITY_BUFFERS)

    api.is_forbidden = False
    await cluster.run_for(11)
    task.cancel()

    assert (len(store.all(CAPACITY_BUFFERS)), store.decode_errors(CAPACITY_BUFFERS)) == (1, {})


@pytest.mark.parametrize(
    ("code", "version", "count"), [(404, "v1alpha1", 1), (404, "", 0), (403, "", 0)]
)
@with_cluster(BESIDE)
async def test_a_report_reads_buffers_or_says_that_it_may_not(cluster, code, version, count):
    inventory = Inventory()
    await live.read_cluster(BufferGate(cluster, code, version), cluster.env.clock, inventory)

    assert len(inventory.objects[CAPACITY_BUFFERS.kind]) == count
    assert ("no CapacityBuffer" in "".join(map(str, find_missing_kinds(inventory)))) == (
        code == 403
    )
    problems = read_buffers(loader.assemble(inventory, PriceSource()).store).problems
    assert ("cannot be listed: forbidden" in str(problems)) == (code == 403)


@pytest.mark.parametrize("version", ["v1alpha2", "v1alpha3", "v1beta1"])
@with_cluster(BESIDE)
async def test_pod_groups_are_read_in_the_version_that_is_served(cluster, version):
    class GroupApi:
        async def list(self, resource, *args, **options):
            if (resource.kind, resource.version) == (POD_GROUPS.kind, version):
                # The simulator serves no PodGroups, so another kind's page stands in.
                page = await cluster.env.api.list(CAPACITY_BUFFERS)
                return replace(page, items=[Raw(b'{"metadata": {"name": "g", "namespace": "a"}}')])
            return await cluster.env.api.list(resource, *args, **options)

    inventory = Inventory()
    await live.read_cluster(GroupApi(), cluster.env.clock, inventory)

    assert list(inventory.objects[POD_GROUPS.kind]) == [("a", "g")]
