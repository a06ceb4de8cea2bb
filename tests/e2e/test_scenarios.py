"""Runs every scenario on a real control plane, with hollow nodes and an in-process unmoor.

Scenarios share one control plane, each in its own namespace. They run serially, since some of them
kill unmoor. It has only the permissions of the chart in standalone mode.
"""

import asyncio
import json

import pytest

from tests.support import controlplane
from tests.support.e2e import scenarios
from tests.support.e2e.account import V1_RESOURCES, Account
from tests.support.e2e.scenarios import _RealProcess, real_scenario_env
from tests.support.scenarios.registry import SCENARIOS
from unmoor.model import kinds, names

pytestmark = pytest.mark.e2e


plane = scenarios.plane


@pytest.fixture(scope="module")
def account(plane):
    return Account.from_deploy(plane)


@pytest.mark.parametrize("name", sorted(SCENARIOS))
async def test_scenario(name: str, plane: controlplane.ControlPlane, account: Account) -> None:
    async with real_scenario_env(plane, account) as stage:
        try:
            await SCENARIOS[name](stage)
        except AssertionError as error:
            assert isinstance(stage.unmoor, _RealProcess)
            error.add_note(stage.unmoor.format_trace())
            error.add_note(plane.kubectl("get", "pods,nodes", "-A", "-o", "wide").stdout)
            error.add_note(plane.kubectl("get", "events", "-A").stdout)
            raise


@pytest.mark.audits_module
async def test_the_scenarios_needed_exactly_the_granted_writes(plane, account):
    pruning = {"unmoor.disruptionHistoryLimit": "1", "timing.leaseGCGracePeriod": "1s"}
    data = pruning | {"timing.recordInterval": "2s"}
    settings = ("configmap/karpenter-global-settings", "--namespace=karpenter")
    plane.kubectl("patch", *settings, f"--patch={json.dumps({'data': data})}")
    orphan = {"name": "orphan", "namespace": names.NODE_LEASES}
    plane.create({"apiVersion": kinds.LEASES.api_version, "kind": "Lease", "metadata": orphan})
    # The scenarios use v1alpha5. The tests of the AWS provider use v1.
    v1 = {w for w in account.find_unused_writes() if any(kind in w for kind in V1_RESOURCES)}

    async with real_scenario_env(plane, account):
        await asyncio.to_thread(account.expect_least_privilege, v1)
