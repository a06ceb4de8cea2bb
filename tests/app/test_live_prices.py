"""The sources of prices beside Karpenter, with metrics that are served on loopback."""

from datetime import timedelta

import pytest
import structlog
from structlog.testing import capture_logs

from tests.support.kube.fake_server import FakeServer, reset_connection, respond
from unmoor.app import karpenter
from unmoor.app.operator.beside import BesideOptions
from unmoor.app.operator.live_prices import MAX_STALE_S, RETRY_S, LiveCatalog
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds, names
from unmoor.model.cluster import Lease, LeaseSpec
from unmoor.model.config.timing import Timing
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.node import Node
from unmoor.model.moment import Moment
from unmoor.model.state.observations import QueryKind
from unmoor.policy.cost import estimated_prices
from unmoor.policy.modes.karpenter_lease import LEASE_NAME, SIMULATED_POD
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Unreachable
from unmoor.runtime.reconcile.loop import InlineExecutor
from unmoor.sim.virtual_time import EPOCH
from unmoor.snapshot.instance_types import PriceSource

TTL_S = Timing().instance_types_ttl_s


class Controller:
    """A catalog with its store and clock."""

    def __init__(self, prices=None, metrics="", cloud=None):
        self.mono, self.store = 0.0, Store()
        options = BesideOptions(prices or PriceSource(), metrics=metrics)
        self.catalog = LiveCatalog(None, self, options, cloud)
        self.catalog.attach(self.store, InlineExecutor())

    def now(self):
        return Moment(wall=EPOCH + timedelta(seconds=self.mono), mono=self.mono)

    async def refresh(self, after_s=0.0):
        """Return the spot offering of m5.large in us-east-1a, and the status."""
        self.mono += after_s
        await self.catalog.refresh()
        listed = self.store.observation(QueryKind.INSTANCE_TYPES, self.catalog.scheme)
        [kind] = (kind for kind in listed.result if kind.name == "m5.large")
        [found] = (o for o in kind.offerings if (o.zone, o.capacity_type) == ("us-east-1a", "spot"))
        return found, estimated_prices.get_status(self.store)


def respond_with_offering(price, available=1):
    labels = '{instance_type="m5.large",zone="us-east-1a",capacity_type="spot"}'
    values = {karpenter.PRICE_METRIC: price, karpenter.AVAILABLE_METRIC: available}
    return respond(200, "".join(f"{name}{labels} {v}\n" for name, v in values.items()).encode())


async def test_the_last_real_prices_outlast_a_failure_by_an_hour():
    failures = [respond(503, b"")] * 3
    responses = respond_with_offering(0.03, 0), *failures, respond_with_offering(0.04)
    async with FakeServer(*responses) as server:
        controller = Controller(metrics=f"{server.url}/metrics")

        offering, status = await controller.refresh()
        assert (offering.price_usd_per_h, offering.is_available) == (0.03, False)
        assert (status.annotation, status.problem) == ("real", "")

        for after_s in (TTL_S, MAX_STALE_S - RETRY_S):
            offering, status = await controller.refresh(after_s)
            assert (offering.price_usd_per_h, offering.is_available) == (0.03, True)
            assert (status.has_estimates, "HTTP 503" in status.problem) == (False, True)
            assert status.valid_until == EPOCH + timedelta(seconds=TTL_S + MAX_STALE_S)

        offering, status = await controller.refresh(RETRY_S)
        assert (offering.is_estimate, status.has_estimates) == (True, True)

        offering, status = await controller.refresh(RETRY_S)
        assert (offering.price_usd_per_h, status.problem, status.valid_until) == (0.04, "", None)


async def test_placeholder_spot_prices_never_take_the_place_of_real_ones():
    rows = (
        f'{karpenter.PRICE_METRIC}{{instance_type="m5.large",zone="us-east-1{zone}",'
        f'capacity_type="{capacity_type}"}} 0.096\n'
        for zone in "abcdef"
        for capacity_type in (names.SPOT, names.ON_DEMAND)
    )
    placeholders = respond(200, "".join(rows).encode())
    async with FakeServer(respond_with_offering(0.03), placeholders, placeholders) as server:
        controller = Controller(metrics=f"{server.url}/metrics")
        await controller.refresh()

        offering, status = await controller.refresh(TTL_S)
        assert offering.price_usd_per_h == 0.03
        assert status.problem == karpenter.PLACEHOLDER_SPOT_PRICES

        offering, status = await controller.refresh(MAX_STALE_S)
        assert (offering.price_usd_per_h, offering.is_available) == (None, True)
        assert (status.source, status.has_estimates) == (karpenter.BOOK_NAME, True)


@pytest.mark.parametrize(("kind", "is_real"), [("m5.large", True), ("c5.large", False)])
async def test_metrics_count_only_if_they_price_one_of_karpenters_nodes(kind, is_real):
    labels = {names.NODE_POOL: "a", names.INSTANCE_TYPE: kind, names.ZONE: "us-east-1a"}
    meta = ObjectMeta(name="a", uid="1", resource_version="1", labels=labels)
    async with FakeServer(respond_with_offering(0.03)) as server:
        controller = Controller(metrics=f"{server.url}/metrics")
        controller.store.put(kinds.NODES, Node(metadata=meta))

        offering, status = await controller.refresh()

    assert offering.is_estimate is not is_real
    assert ("such as c5.large in us-east-1a" in status.problem) is not is_real


async def test_a_new_leader_gets_the_prices_without_another_request():
    async with FakeServer(respond_with_offering(0.03), reset_connection()) as server:
        controller = Controller(metrics=f"{server.url}/metrics")
        before = await controller.refresh()
        controller.store.forget_observations()

        assert await controller.refresh(1) == before
        assert len(server.requests) == 1


async def test_a_cloud_that_fails_leaves_the_catalog():
    class BrokenCloud(SimulatedCloud):
        async def instance_types(self):
            raise Unreachable("EC2 does not answer")

    offering, status = await Controller(cloud=BrokenCloud(None)).refresh()

    assert offering.is_available
    assert status.annotation == "estimated: EC2 does not answer"


@pytest.mark.parametrize(
    ("listed", "is_estimate"), [("", True), (names.ON_DEMAND, True), (names.SPOT, False)]
)
async def test_only_a_listed_spot_price_is_real(tmp_path, listed, is_estimate):
    file = tmp_path / "prices.json"
    file.write_text(f'{{"m5.large": {{"*": {{"{listed}": 0.05}}}}}}')
    prices = PriceSource(str(file), keep_rest=True) if listed else PriceSource("-10%")

    offering, _ = await Controller(prices).refresh()

    assert offering.is_estimate is is_estimate


async def test_the_catalogs_prices_are_real_beside_the_simulated_karpenter():
    controller = Controller(metrics=karpenter.LEADER)
    meta = ObjectMeta(name=LEASE_NAME, namespace="karpenter", uid="1", resource_version="1")
    spec = LeaseSpec(holder_identity=f"{SIMULATED_POD}_1")
    controller.store.put(kinds.LEASES, Lease(metadata=meta, spec=spec))
    observer = ObjectMeta(name=names.OBSERVER_LEASE, uid="2", resource_version="2")
    controller.store.put(kinds.LEASES, Lease(metadata=observer, spec=LeaseSpec()))
    structlog.reset_defaults()  # An earlier command may have raised the log level.

    with capture_logs() as lines:
        _, status = await controller.refresh()

    assert (status.has_estimates, status.problem) == (False, "")
    assert lines[0]["prices"].endswith(", spot real in this simulated cluster")


async def test_a_controller_without_any_price_does_not_say_that_it_has_real_ones():
    async with FakeServer(respond(503, b"")) as server:
        controller = Controller(metrics=f"{server.url}/metrics")
        controller.store.put(kinds.NODES, Node(metadata=ObjectMeta(name="system", uid="system")))

        await controller.catalog.refresh()

    annotations = controller.catalog.get_lease_annotations()
    assert annotations[names.PRICE_SOURCE] == "unknown"
    assert annotations[names.SPOT_PRICES].startswith("estimated: ")
