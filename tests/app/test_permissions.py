"""The review of the controller's write permissions."""

import pytest
from aiohttp import web
from structlog.testing import capture_logs

from tests.support.app.rbac import is_allowed
from tests.support.kube.fake_server import FakeServer, ManualClock, respond, respond_status
from unmoor.app.operator.permissions import WritePermissions, list_writes
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim.http import RequestInfo

WRITES = list_writes(OperatorOptions(api=KarpenterApi.V1))


def authorize(*revoked):
    """Answer reviews from deploy/rbac.yaml, without the revoked resources."""

    async def handler(request):
        asked = (await request.json())["spec"]["resourceAttributes"]
        resource = "/".join(filter(None, (asked["resource"], asked["subresource"])))
        info = RequestInfo(asked["verb"], asked["group"], resource, asked["namespace"])
        allowed = resource not in revoked and is_allowed(info, "rbac.yaml")
        return web.json_response({"status": {"allowed": allowed}}, status=201)

    return handler


async def review_with(*handlers):
    """Return the problem after each review, each of which one handler answers."""
    problems = []
    async with FakeServer() as server, server.api() as api:
        permissions = WritePermissions(api, ManualClock(), WRITES)
        for server.default_handler in handlers:
            await permissions.review()
            problems.append(permissions.problem)
    return problems


async def test_revoked_writes_are_reported_once_and_until_they_are_granted():
    revoked = authorize("pods/eviction", "leases")

    with capture_logs() as log:
        problems = await review_with(authorize(), revoked, revoked, authorize())

    missing = "forbidden to create pods/eviction, delete leases in kube-node-lease"
    assert problems == ["", missing, missing, ""]
    [error] = (line for line in log if line["log_level"] == "error")
    assert error["problem"] == missing
    assert "deploy/rbac.yaml" in error["remedy"]


@pytest.mark.parametrize("failure", [respond_status(403, "Forbidden"), respond(201, b"{}")])
async def test_a_failed_review_changes_nothing(failure):
    problems = await review_with(failure, authorize("pods"), failure)

    assert problems == ["", *["forbidden to delete pods"] * 2]
