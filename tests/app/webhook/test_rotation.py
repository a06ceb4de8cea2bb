"""Renewals of the webhook's certificate, with real handshakes against what ``caBundle`` trusts."""

import resource
import ssl
from contextlib import suppress

import pytest
from structlog.testing import capture_logs

from tests.support.app.loopback_cluster import LoopbackCluster
from tests.support.kube.fake_server import ManualClock
from unmoor.app.webhook import certificate, rotation
from unmoor.app.webhook.registration import (
    ChartRegistration,
    UrlRegistration,
    build_webhook,
    decode,
    encode,
)
from unmoor.app.webhook.self_check import TOLERANCE_S, SelfCheck
from unmoor.model import kinds, names
from unmoor.model.config.settings import Settings
from unmoor.model.state.snapshot import OperatorIdentity
from unmoor.runtime.cache.store import Store

NAME, HOST = "unmoor-webhook", "unmoor-webhook.default.svc"
SECRET, CONFIGURATION = kinds.SECRETS.ref(NAME, "default"), kinds.VALIDATING_WEBHOOKS.ref(NAME)
UNTIL_PRUNED = int(rotation.PRUNE_AFTER_S / rotation.SYNC_INTERVAL_S) + 2


class Installation:
    """The chart's two objects, and replicas that share a clock."""

    def __init__(self, directory):
        self.cluster, self.clock = (
            LoopbackCluster(directory, serves_passive_kinds=True),
            ManualClock(),
        )
        self.api = self.cluster.api
        self.clock.elapsed_s = (
            self.cluster.clock.now().wall - self.clock.now().wall
        ).total_seconds()

    def add_replica(self, registration=None):
        registration = registration or ChartRegistration(self.api, NAME, "default")
        return rotation.CertificateRotation(self.api, self.clock, registration)

    def read_bundle(self):
        [entry] = self.cluster.server.get(CONFIGURATION)["webhooks"]
        return certificate.split_bundle(decode(entry["clientConfig"].get("caBundle")))

    def read_certificate(self):
        return decode(self.cluster.server.get(SECRET)["data"]["tls.crt"])

    async def run(self, replicas, rounds):
        """After each step, an API server that is one round behind, and every peer, can connect."""
        for _ in range(rounds):
            earlier = certificate.build_client_context(self.read_bundle())
            for replica in replicas:
                await replica.sync()
                current = certificate.build_client_context(self.read_bundle())
                for client in (earlier, current, *(r.get_client_tls()["ssl"] for r in replicas)):
                    shake_hands(client, replica)
            await self.clock.sleep(rotation.SYNC_INTERVAL_S)


def shake_hands(client_context, replica, host=HOST):
    """Return the certificate that the replica serves, or raise if the client does not trust it."""
    to_client, to_server = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = client_context.wrap_bio(to_client, to_server, server_hostname=host)
    server = replica.server_context.wrap_bio(to_server, to_client, server_side=True)
    for side in (client, server):
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()
    return ssl.DER_cert_to_PEM_cert(client.getpeercert(binary_form=True))


@pytest.fixture
async def installed(tmp_path):
    created = Installation(tmp_path)
    await created.api.create(SECRET, {"metadata": {"name": NAME}})
    entry = build_webhook({"service": {"name": NAME, "namespace": "default"}})
    await created.api.create(CONFIGURATION, {"metadata": {"name": NAME}, "webhooks": [entry]})
    return created


async def start(installed, count=2):
    replicas = [installed.add_replica() for _ in range(count)]
    for replica in replicas:
        await replica.sync()
    return replicas


@pytest.mark.parametrize(
    "data", [None, {"tls.key": encode("damaged")}, {"tls.crt": "/w=="}], ids=["empty", "key", "crt"]
)
async def test_a_renewal_fails_no_handshake_and_ends_the_trust_in_the_old_key(installed, data):
    replicas = await start(installed)
    [old] = installed.read_bundle()

    await installed.api.patch(SECRET, {"data": data})
    await installed.run(replicas, UNTIL_PRUNED)

    assert installed.read_bundle() == [installed.read_certificate()] != [old]


async def test_a_certificate_is_renewed_long_before_it_expires(installed):
    installed.clock.elapsed_s -= (certificate.VALIDITY - certificate.RENEW_BEFORE).total_seconds()
    replicas = await start(installed)
    old = installed.read_certificate()
    await installed.run(replicas, 5)
    assert installed.read_certificate() == old

    await installed.clock.sleep((certificate.VALIDITY - certificate.RENEW_BEFORE).total_seconds())
    await installed.run(replicas, 5)

    served = {shake_hands(r.get_client_tls()["ssl"], r) for r in replicas}
    assert served == {installed.read_certificate()} != {old}


async def test_a_replica_that_missed_a_renewal_switches_at_once(installed):
    first, cut_off = await start(installed)
    await installed.api.patch(SECRET, {"data": None})
    await installed.run([first], UNTIL_PRUNED)

    await cut_off.sync()

    assert installed.read_bundle() == [shake_hands(first.get_client_tls()["ssl"], cut_off)]


async def test_a_replaced_configuration_gets_its_bundle_again(installed):
    [replica] = await start(installed, 1)
    bundle = installed.read_bundle()
    entry = build_webhook({"service": {"name": NAME, "namespace": "default"}})
    await installed.api.patch(CONFIGURATION, {"webhooks": [entry]})

    await replica.sync()

    assert installed.read_bundle() == bundle


async def test_a_secret_that_is_emptied_again_and_again_leaves_the_webhook_working(installed):
    [replica] = await start(installed, 1)

    for _ in range(10):
        await installed.api.patch(SECRET, {"data": None})
        await installed.run([replica], 1)

    assert len(installed.read_bundle()) <= rotation.MAX_KEPT_CERTIFICATES + 2


async def test_a_missing_secret_keeps_only_a_new_replica_from_serving(installed):
    [running] = await start(installed, 1)
    await installed.api.delete(SECRET)

    [new] = await start(installed, 1)
    await installed.run([running], 1)

    assert (running.is_serving, new.is_serving) == (True, False)
    assert NAME in new.problem


async def test_the_next_leader_takes_a_url_over_and_keeps_it_when_the_first_ends(installed):
    await installed.api.delete(CONFIGURATION)
    leaders = {1}
    first, second = (
        UrlRegistration(
            installed.api, NAME, lambda n=n: f"https://127.0.0.1:{n}", lambda n=n: n in leaders
        )
        for n in (1, 2)
    )
    replicas = [installed.add_replica(first), installed.add_replica(second)]
    for leader in (1, 2):
        leaders = {leader}
        for replica in replicas:
            await replica.sync()
        trust = certificate.build_client_context(installed.read_bundle())
        shake_hands(trust, replicas[leader - 1], "127.0.0.1")

    await first.withdraw()
    assert installed.read_bundle()
    await second.withdraw()
    assert (await installed.api.list(kinds.VALIDATING_WEBHOOKS.raw())).items == ()


async def test_a_process_that_is_restarted_at_its_url_is_trusted_before_it_leads(installed):
    await installed.api.delete(CONFIGURATION)
    for is_leader in (True, False):
        registration = UrlRegistration(
            installed.api, NAME, lambda: "https://127.0.0.1:1", lambda leads=is_leader: leads
        )
        replica = installed.add_replica(registration)

        await replica.sync()

        trust = certificate.build_client_context(installed.read_bundle())
        shake_hands(trust, replica, "127.0.0.1")


async def test_the_self_check_reports_a_webhook_that_has_failed_open_for_a_while(installed):
    """Nothing listens behind the Service, so the API server admits the dry run."""
    [replica] = await start(installed, 1)
    view = Store(Settings(), OperatorIdentity(cluster="shop"))
    view.ingest("Namespace", await installed.api.get(kinds.NAMESPACES.ref("default")))
    check = SelfCheck(installed.api, installed.clock, view, replica)

    await check.check()
    assert check.status == names.WEBHOOK_UNCHECKED
    await installed.clock.sleep(TOLERANCE_S + 1)
    await check.check()

    assert check.is_failing
    assert "admitted a dry run" in check.status


async def test_a_key_that_cannot_be_written_is_reported_and_tried_again(installed):
    replica, limits = installed.add_replica(), resource.getrlimit(resource.RLIMIT_FSIZE)

    resource.setrlimit(resource.RLIMIT_FSIZE, (0, limits[1]))
    try:
        with capture_logs() as logs:
            await replica.sync()
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)

    assert not replica.is_serving
    assert replica.problem.startswith("TMPDIR: cannot write a private key to a temporary file")
    assert "/dev/shm" in logs[-1]["remedy"]
    await replica.sync()
    assert replica.is_serving
