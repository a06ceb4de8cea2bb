"""The check for the required kinds leaves no request behind."""

import asyncio

import pytest

from tests.support.virtual_time import in_virtual_time
from unmoor.app.connect import check_served
from unmoor.errors import Failure
from unmoor.model.kinds import MACHINES, NODES, PODS
from unmoor.runtime.ports import ApiError

DELAYS_S = {"machines": 2, "nodes": 1, "pods": 3600}


class ForbiddingApi:
    async def list(self, resource, **_):
        await asyncio.sleep(DELAYS_S[resource.plural])
        raise ApiError(403, "Forbidden", "no")


@in_virtual_time
async def test_the_first_kind_by_name_is_reported_and_the_other_requests_are_cancelled():
    before = asyncio.all_tasks()

    with pytest.raises(Failure, match="cannot list machines"):
        await check_served(ForbiddingApi(), (PODS, NODES, MACHINES))

    assert asyncio.all_tasks() == before
    assert asyncio.get_running_loop().time() == DELAYS_S["machines"]


@in_virtual_time
async def test_a_cancelled_check_cancels_its_requests():
    before = asyncio.all_tasks()

    with pytest.raises(TimeoutError):
        await asyncio.wait_for(check_served(ForbiddingApi(), (PODS, NODES, MACHINES)), 0.5)

    assert asyncio.all_tasks() == before
