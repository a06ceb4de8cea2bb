"""A forbidden list of an optional kind counts as forbidden only if the kind is served."""

import pytest

from tests.support.kube.fake_server import FakeServer, respond, respond_status
from unmoor.model.kinds import CAPACITY_BUFFERS
from unmoor.runtime.ports import ApiError


@pytest.mark.parametrize(
    ("discovery", "code"),
    [
        (respond(200, {"resources": [{"name": "capacitybuffers"}]}), 403),
        (respond(200, {"resources": [{"name": "provisioningrequests"}]}), 404),
        (respond_status(404, "NotFound"), 404),
        (respond_status(403, "Forbidden"), 403),
        (respond(200, {}), 403),
    ],
)
async def test_discovery_tells_a_forbidden_kind_from_a_missing_one(discovery, code):
    server = FakeServer(respond_status(403, "Forbidden"), discovery)
    async with server, server.api() as api:
        with pytest.raises(ApiError) as raised:
            await api.list(CAPACITY_BUFFERS)

    assert raised.value.code == code
    assert server.requests[1].path == "/apis/autoscaling.x-k8s.io/v1beta1"
