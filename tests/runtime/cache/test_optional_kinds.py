"""CapacityBuffers are read in the version that is served, and their absence stops nothing."""

import asyncio

import pytest
from msgspec.structs import replace

from tests.support.capacity_buffers import capacity_buffer
from tests.support.sim.beside import in_virtual_time
from unmoor.app.snapshot import loader
from unmoor.app.snapshot.completeness import find_missing_kinds
from unmoor.app.snapshot.instance_types import PriceSource
from unmoor.app.snapshot.sources import live
from unmoor.app.snapshot.types import Inventory
from unmoor.model.kinds import CAPACITY_BUFFERS, NODES
from unmoor.policy.provisioning.buffers import read_buffers
from unmoor.runtime.cache.informer import OPTIONAL_KIND_RETRY_S, Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import ApiError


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
@in_virtual_time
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


@pytest.mark.parametrize(
    ("code", "version", "count"), [(404, "v1alpha1", 1), (404, "", 0), (403, "", 0)]
)
@in_virtual_time
async def test_a_report_reads_buffers_or_says_that_it_may_not(cluster, code, version, count):
    inventory = Inventory()
    await live.read_cluster(BufferGate(cluster, code, version), cluster.env.clock, inventory)

    assert len(inventory.objects[CAPACITY_BUFFERS.kind]) == count
    assert ("no CapacityBuffer" in "".join(map(str, find_missing_kinds(inventory)))) == (
        code == 403
    )
    problems = read_buffers(loader.assemble(inventory, PriceSource()).store).problems
    assert ("cannot be listed: forbidden" in str(problems)) == (code == 403)
