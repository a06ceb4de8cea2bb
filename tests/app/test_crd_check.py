"""The controller does not start with a Disruption CRD that would drop what it writes."""

import asyncio
import json

import pytest
from structlog.testing import capture_logs

from tests.support.app.loopback_cluster import LoopbackCluster
from tests.support.app.run import ControllerProcess, start
from tests.support.real_time import TIMEOUT_S
from unmoor.app.connect import connect
from unmoor.app.operator import process
from unmoor.app.operator.crd_check import check_disruption_crd
from unmoor.errors import Failure
from unmoor.model.crds.definitions import disruption_crd
from unmoor.sim.apiserver.crd.controller import CRD_RESOURCE

REF = CRD_RESOURCE.ref("disruptions.unmoor.dev")
REMEDY = "run `unmoor crds --mode beside | kubectl apply -f -`"


def build_crd(edit):
    """Return the shipped CRD, after a function has edited the fields of its status."""
    crd = json.loads(json.dumps(disruption_crd()))
    schema = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    edit(schema["properties"]["status"]["properties"])
    return crd


def drop_cause(status):
    del status["cause"]


def get_exclusion(status):
    return status["leftOut"]["additionalProperties"]["properties"]


async def check(cluster):
    async with cluster.serve(), connect(str(cluster.kubeconfig), "", cluster.clock) as api:
        with capture_logs() as logs:
            await check_disruption_crd(api)
    return logs


@pytest.mark.parametrize(
    ("edit", "missing"),
    [
        (drop_cause, "status.cause"),
        (lambda s: s["moved"]["items"]["properties"].pop("broken"), "status.moved[*].broken"),
        (lambda s: get_exclusion(s).pop("owners"), "status.leftOut[*].owners"),
        (
            lambda s: get_exclusion(s)["reason"]["enum"].remove("SurgeFailed"),
            "status.leftOut[*].reason=SurgeFailed",
        ),
    ],
)
async def test_an_outdated_crd_is_refused_with_what_it_lacks(tmp_path, edit, missing):
    cluster = LoopbackCluster(tmp_path)
    await cluster.api.create(REF, build_crd(edit))

    with pytest.raises(Failure) as raised:
        await check(cluster)

    assert f"is outdated, and cannot store {missing}: " in str(raised.value)
    assert str(raised.value).endswith(REMEDY)


@pytest.mark.parametrize(
    "edit", [len, lambda status: status.update(later={"type": "string"})], ids=["same", "newer"]
)
async def test_a_current_crd_passes_without_permission_to_read_crds(tmp_path, edit):
    cluster = LoopbackCluster(tmp_path)
    cluster.forbidden |= {(verb, CRD_RESOURCE.kind) for verb in ("get", "list")}
    await cluster.api.create(REF, build_crd(edit))

    assert await check(cluster) == []


async def test_a_schema_that_is_not_published_is_only_a_warning(tmp_path):
    cluster = LoopbackCluster(tmp_path)
    await cluster.api.create(REF, disruption_crd())
    await cluster.api.delete(REF)

    [line] = await check(cluster)

    assert line["event"] == "cannot check that the Disruption CRD is up to date"


@pytest.mark.slow
async def test_the_controller_waits_until_the_crd_is_applied(tmp_path):
    cluster = LoopbackCluster(tmp_path)
    await cluster.api.create(REF, build_crd(drop_cause))
    async with cluster.serve():
        controller = ControllerProcess(await start(cluster, "--wait-for-setup"))
        try:
            assert REMEDY in (await controller.wait_for_log("cannot start yet"))["problem"]
            assert "starting" not in controller.messages()

            await cluster.api.patch(REF, {"spec": disruption_crd()["spec"]})

            await controller.wait_for_log("ready")
        finally:
            controller.process.kill()
            await asyncio.wait_for(controller.process.wait(), TIMEOUT_S)


@pytest.mark.parametrize("mode", ["webhook", "rescue"])
async def test_a_mode_that_stores_no_disruption_starts_with_any_crd(tmp_path, mode):
    cluster = LoopbackCluster(tmp_path)
    await cluster.api.create(REF, build_crd(drop_cause))

    async with cluster.serve(), connect(str(cluster.kubeconfig), "", cluster.clock) as api:
        with pytest.raises(Failure, match="is outdated"):
            await process._await_setup(api, cluster.clock, process.RunOptions(observe=True))
        options, _ = await process._await_setup(api, cluster.clock, process.RunOptions(mode=mode))

    assert options.mode == mode
