"""Runs every scenario on a real control plane, with hollow nodes and an in-process unmoor.

Scenarios share one control plane, each in its own namespace. They run serially, since some of them
kill unmoor.
"""

from __future__ import annotations

import pytest

from tests.support import controlplane
from tests.support.e2e import scenarios
from tests.support.e2e.scenarios import _RealProcess, real_scenario_env
from tests.support.scenarios.registry import SCENARIOS

pytestmark = pytest.mark.e2e


plane = scenarios.plane


@pytest.mark.timeout(300)
@pytest.mark.parametrize("name", sorted(SCENARIOS))
async def test_scenario(name: str, plane: controlplane.ControlPlane) -> None:
    async with real_scenario_env(plane) as stage:
        try:
            await SCENARIOS[name](stage)
        except AssertionError as error:
            assert isinstance(stage.unmoor, _RealProcess)
            error.add_note(stage.unmoor.format_trace())
            error.add_note(plane.kubectl("get", "pods,nodes", "-A", "-o", "wide").stdout)
            error.add_note(plane.kubectl("get", "events", "-A").stdout)
            raise
