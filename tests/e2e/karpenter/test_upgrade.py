"""Helm upgrades the latest release in the middle of a surge, beside real Karpenter.

No kubelet here can run the image, so the chart's pods stay Pending. Each controller runs as a
process instead, with the arguments and the ServiceAccount that Helm has installed.
"""

import asyncio
import json
import subprocess

import pytest
import yaml

from hack.release.manifests import CHART
from tests.support.e2e import chart, releases
from tests.support.e2e.account import Account
from tests.support.e2e.beside import FAST_SETTINGS, Beside, get_phase, is_drifted
from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.karpenter import NAMESPACE
from tests.support.e2e.surge import open_case
from unmoor.app.connect import APPLY_DISRUPTION_CRD
from unmoor.app.operator.crd_check import list_missing
from unmoor.model.crds.definitions import disruption_crd

VALUES = {
    "image": {"repository": "registry.example/unmoor"},
    "mode": "beside",
    "nodeSelector": {"example.com/none": "true"},
    "settings": FAST_SETTINGS,
}


class InstalledAccount(Account):
    def grant(self):
        """Helm has created the roles."""


def helm(plane, *args):
    options = (f"--namespace={NAMESPACE}", f"--kubeconfig={plane.kubeconfig}")
    result = chart.run_tool("helm", *args, *options, stdin=json.dumps(VALUES))
    assert result.returncode == 0, result.stderr
    return result.stdout


@pytest.fixture
def start(karpenter):
    """Return a function that starts a controller as Helm's current revision describes it."""
    started = []

    def start_controller(name, program=(UNMOOR,), **env):
        manifests = yaml.safe_load_all(helm(karpenter.plane, "get", "manifest", "unmoor"))
        account = InstalledAccount(karpenter.plane, [*filter(None, manifests)])
        beside = Beside(karpenter, name, account)
        beside.program, beside.env = program, beside.env | env
        started.append(beside)
        beside.start(f"--identity={name}")
        return beside

    yield start_controller
    for beside in started:
        beside.kill()
    for beside in started:
        assert "Traceback" not in beside.log_file.read_text(), beside.log_tail()


def wait_for_log(beside, text):
    beside.until(text, lambda: text in beside.log_file.read_text())


def upgrade(plane, start, old):
    """Upgrade the chart before the CRD, as a user does who skips that step."""
    helm(plane, "upgrade", "unmoor", CHART, "--reset-then-reuse-values")
    new = start("new")
    schemas = (
        crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
        for crd in (disruption_crd(), plane.get("crd/disruptions.unmoor.dev"))
    )
    if any(list_missing(*schemas)):  # Not every release adds a field.
        wait_for_log(new, "the CRD disruptions.unmoor.dev is outdated")
        assert APPLY_DISRUPTION_CRD in new.log_tail()

    crds = subprocess.check_output([UNMOOR, "crds", "--mode", "beside"], text=True)
    plane.kubectl("apply", "--filename=-", input=crds)

    wait_for_log(new, "waiting for the lease")
    old.stop()
    wait_for_log(new, "leading")
    return new


def test_an_upgrade_finishes_the_surge_and_drifts_nothing(karpenter, start, tmp_path):
    plane, env = karpenter.plane, releases.extract([*releases.COMMITS][-1], tmp_path, "charts")
    plane.kubectl("delete", "crd/disruptions.unmoor.dev")  # The old chart installs its own.
    helm(plane, "install", "unmoor", tmp_path / "charts/unmoor", "--values=-")
    old = start("old", releases.PROGRAM, **env)

    async def surge():
        async with open_case(old, "shop") as web:
            await web.deploy(pdb={"minAvailable": 1})
            await web.start_slow_surge()
            [before] = await web.list_commands()

            web.beside = await asyncio.to_thread(upgrade, plane, start, old)

            assert web.ready() == web.marked() == web.old
            await web.let_pods_start()
            await web.expect_moved()
            await web.expect_replaced()
            return web.beside, before

    new, before = asyncio.run(surge())

    new.until("success", lambda: get_phase(plane.get("disruptions")["items"][0]) == "Succeeded")
    new.wait_until_clean("shop")
    [command], [claim] = plane.get("disruptions")["items"], karpenter.claims("shop")
    assert command["spec"] == before["spec"]
    assert [claim["metadata"]["name"]] == [r["name"] for r in before["spec"]["replacements"]]
    assert not is_drifted(claim)
    assert new.count_evictions("web-") == 1
    assert new.account.find_forbidden() == set()
    assert "cannot check" not in new.log_file.read_text()
