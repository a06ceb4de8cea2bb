"""``unmoor sim up`` accepts kube-controller-manager's options and serves its counters."""

from pathlib import Path

import aiohttp
import pytest
import yaml
from click.testing import CliRunner

from tests.support.real_time import wait_until
from tests.support.sim import sim_up
from unmoor.model.kinds import PODS
from unmoor.policy.shutdown.controller_manager import ControllerManagerOptions
from unmoor.sim import fixtures
from unmoor.sim.cli import controller_manager_options
from unmoor.sim.cli.sim_up import up


def test_options_match_kubernetes_names_and_defaults() -> None:
    def parsed(*args: str) -> ControllerManagerOptions:
        return controller_manager_options.pop_controller_manager_options(
            up.make_context("up", list(args)).params
        )

    assert parsed() == ControllerManagerOptions()
    assert parsed(
        "--disable-force-detach-on-timeout", "--feature-gates=NodeOutOfServiceVolumeDetach=false"
    ) == ControllerManagerOptions(
        disable_force_detach_on_timeout=True, node_out_of_service_volume_detach=False
    )


@pytest.mark.parametrize("gates", ["Other=true", "NodeOutOfServiceVolumeDetach"])
def test_invalid_feature_gate_is_rejected(gates: str) -> None:
    result = CliRunner().invoke(up, ["--empty", f"--feature-gates={gates}"])

    assert result.exit_code != 0
    assert f"'{gates}': expected NodeOutOfServiceVolumeDetach=true" in result.output


async def test_pods_over_the_threshold_are_deleted_and_counted(tmp_path: Path) -> None:
    path = tmp_path / "kubeconfig"
    flags = ("--empty", "--no-controller", "--speed=100", "--terminated-pod-gc-threshold=1")
    async with sim_up.start_sim(path, *flags) as cluster:
        for name in "ab":
            ref, body = fixtures.bare_pod(name, "default", fixtures.pod_spec())
            await cluster.api.create(ref, body)
            await cluster.api.patch(ref, {"status": {"phase": "Failed"}}, subresource="status")

        async def is_one_left() -> bool:
            return len(await cluster.list_all(PODS)) == 1

        await wait_until("one pod", is_one_left)
        token = yaml.safe_load(path.read_text())["users"][0]["user"]["token"]
        url, headers = f"{cluster.up_event['server']}/metrics", {"Authorization": f"Bearer {token}"}
        async with aiohttp.request("GET", url, headers=headers, ssl=False) as response:
            text = await response.text()

    labels = '{namespace="default",reason="terminated"}'
    assert text == f"pod_gc_collector_force_delete_pods_total{labels} 1\n"
