"""The webhook's HTTP routes, and the client between its replicas."""

import asyncio
import json
from contextlib import asynccontextmanager
from random import Random

import aiohttp
import pytest
from click.testing import CliRunner

from tests.support.app.loopback_cluster import LoopbackCluster
from tests.support.builders import node_manifest
from tests.support.real_time import TIMEOUT_S, wait_until
from tests.support.sim.webhook_cluster import build_review, get_refusal
from unmoor.app.cli import main
from unmoor.app.operator.probes import listen
from unmoor.app.webhook import handler
from unmoor.model import kinds, names
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.runtime.operator import Operator, OperatorOptions, OperatorPorts
from unmoor.runtime.ports import Unreachable
from unmoor.runtime.reconcile.loop import InlineExecutor
from unmoor.runtime.reconcile.registry import select_reconcilers
from unmoor.runtime.recorder import EventRecorder
from unmoor.sim import fixtures

CHECK = build_review(names.WEBHOOK_CHECK_POD, dryRun=True)


@asynccontextmanager
async def serve(cluster, *, is_leading=True):
    """Yield a session, the address and the process of a webhook."""
    api, clock = cluster.api, cluster.clock
    ports = OperatorPorts(
        api=api,
        clock=clock,
        executor=InlineExecutor(),
        recorder=EventRecorder(api, clock, instance="test"),
        jitter=Random(0).random,
    )
    options = OperatorOptions(
        lease=None, api=KarpenterApi.V1, watched=(), has_webhook=True, is_webhook_only=True
    )
    operator = Operator(ports, options)
    routes = handler.build_routes(operator.webhook)
    async with listen(routes, "127.0.0.1", 0, "") as port, aiohttp.ClientSession() as session:
        reconcilers = select_reconcilers(operator.store.identity)
        task = asyncio.create_task(operator.run(reconcilers) if is_leading else asyncio.sleep(0))
        try:
            await wait_until("the start", lambda: operator.loop.is_running == is_leading)
            yield session, f"127.0.0.1:{port}", operator
        finally:
            task.cancel()
            await asyncio.wait([task])


async def post(session, address, body):
    async with session.post(f"http://{address}{handler.PATH}", data=body) as response:
        return response.status, await response.read()


async def test_a_refusal_looks_like_that_of_an_exhausted_pdb(tmp_path):
    async with serve(LoopbackCluster(tmp_path)) as (session, address, _):
        status, body = await post(session, address, CHECK)

    assert status == 200
    assert json.loads(body) == {
        "apiVersion": "admission.k8s.io/v1",
        "kind": "AdmissionReview",
        "response": {
            "uid": json.loads(CHECK)["request"]["uid"],
            "allowed": False,
            "status": {
                "status": "Failure",
                "code": 429,
                "reason": "TooManyRequests",
                "message": names.WEBHOOK_CHECK_REPLY,
            },
        },
    }


async def test_the_api_server_keeps_no_connection_to_a_replica_that_may_stop(tmp_path):
    async with (
        serve(LoopbackCluster(tmp_path)) as (session, address, _),
        session.post(f"http://{address}{handler.PATH}", data=CHECK) as response,
    ):
        assert response.headers["Connection"] == "close"


async def chunked_body():
    for _ in range(2):
        yield b" " * handler.MAX_BODY_BYTES


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (b"", 400),
        (b"\xff\xfe", 400),
        (b"[]", 400),
        (CHECK[:-9], 400),
        (CHECK.replace(b"k8s.io/v1", b"k8s.io/v1beta1"), 400),
        (CHECK.replace(b"admin", b"\xff"), 400),
        (b'{"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview"}', 400),
        (build_review(7), 400),
        (build_review("web", uid=""), 400),
        (b'{"other":' + b"[" * 100_000, 400),
        (b" " * (handler.MAX_BODY_BYTES + 1), 413),
        (chunked_body, 413),
    ],
    ids=lambda value: getattr(value, "__name__", str(value)[:20]),
)
async def test_a_bad_request_gets_an_error_and_the_next_one_its_answer(tmp_path, body, expected):
    async with serve(LoopbackCluster(tmp_path)) as (session, address, _):
        status, _ = await post(session, address, body() if callable(body) else body)
        _, following = await post(session, address, build_review("web"))

    assert status == expected
    assert not get_refusal(following)


@pytest.mark.slow
async def test_a_body_that_never_arrives_times_out(tmp_path):
    async with serve(LoopbackCluster(tmp_path)) as (_, address, _):
        reader, writer = await asyncio.open_connection(*address.split(":"))
        writer.write(b"POST /evictions HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n{")
        line = await asyncio.wait_for(reader.readline(), TIMEOUT_S)
        writer.close()

    assert b" 408 " in line


async def test_a_cordon_counts_before_the_watch_has_shown_it(tmp_path):
    cluster = LoopbackCluster(tmp_path)
    server, node = cluster.server, kinds.NODES.ref("a")
    ready = [{"type": "Ready", "status": "True"}]
    server.create(node, node_manifest("a", {}, conditions=ready))
    template = fixtures.pod_template("web", {})
    owner = server.create(
        *fixtures.workload(kinds.STATEFUL_SETS, "web", "default", template, replicas=2)
    )
    reference = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "controller": True}
    owners = [reference | {"uid": owner["metadata"]["uid"]}]
    pod, body = fixtures.bare_pod(
        "web", "default", fixtures.pod_spec(nodeName="a"), ownerReferences=owners
    )
    server.create(pod, body)
    server.patch(pod, {"status": {"phase": "Running", "conditions": ready}}, subresource="status")

    async with serve(cluster) as (_, _, operator):
        server.patch(node, {"spec": {"unschedulable": True}})
        assert not operator.store.node("a").is_cordoned
        response = await operator.webhook.review(build_review("web"))

    assert "until another replica of StatefulSet default/web is ready" in get_refusal(response)


async def test_a_replica_gets_the_answer_of_the_leader(tmp_path):
    async with serve(LoopbackCluster(tmp_path)) as (session, address, _):
        response = await handler.LeaderClient(session, "http")(address, CHECK)

    assert get_refusal(response) == names.WEBHOOK_CHECK_REPLY


async def test_a_replica_that_does_not_lead_passes_nothing_on_again(tmp_path):
    async with serve(LoopbackCluster(tmp_path), is_leading=False) as (session, address, _):
        with pytest.raises(Unreachable, match="answers 503"):
            await handler.LeaderClient(session, "http")(address, CHECK)


@pytest.mark.parametrize("flag", ["--cloud=aws", "--api=v1", "--fencing=exec:true", "--ui-port=0"])
def test_webhook_mode_names_a_flag_that_it_cannot_use(flag, tmp_path):
    arguments = ["run", "--mode=webhook", flag, f"--kubeconfig={tmp_path}/missing"]

    result = CliRunner().invoke(main, arguments)

    assert result.exit_code == 2
    assert f"--mode webhook has no use for {flag.partition('=')[0]}" in result.output
