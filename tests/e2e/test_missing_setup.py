"""In each mode of the chart, a missing CRD or permission fails the readiness probe until fixed."""

import http.client
import json
from contextlib import closing

import pytest

from tests.support import ports
from tests.support.controlplane import ControlPlane
from tests.support.e2e.account import Account
from tests.support.e2e.chart import MODES
from tests.support.e2e.deployment import DEPLOY
from tests.support.e2e.processes import TIMEOUT_S, run_process
from tests.support.real_time import eventually
from unmoor.model.config.settings import CONFIG_MAP_NAME
from unmoor.model.crds.definitions import all_crds

pytestmark = pytest.mark.e2e

VALUES = {"standalone": {"cloud": "simulated", "aws": {"region": ""}}}
[DISRUPTION_CRD] = (crd for crd in all_crds() if crd["spec"]["names"]["kind"] == "Disruption")


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with ControlPlane(directory=tmp_path_factory.mktemp("plane"), components=()) as started:
        started.create(*all_crds("v1"))
        started.kubectl("apply", f"--filename={DEPLOY / 'namespace.yaml'}")
        yield started


def probe(port) -> str:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
        try:
            connection.request("GET", "/readyz")
            response = connection.getresponse()
        except ConnectionError:
            return ""
        return f"{response.status} {response.read().decode()}"


def revoke(plane, role, resource):
    """Remove the rules of a role that name the resource."""
    rules = [rule for rule in plane.get(*role)["rules"] if resource not in rule["resources"]]
    plane.kubectl("patch", *role, "--type=merge", f"--patch={json.dumps({'rules': rules})}")


@pytest.mark.parametrize("mode", MODES)
def test_the_probe_fails_and_one_line_has_the_remedy(plane, mode, tmp_path):
    account = Account.from_chart(plane, mode, VALUES.get(mode), release=mode)
    cluster_role, role = ("clusterrole", mode), ("role", mode, "--namespace=karpenter")
    port, log = ports.free(), tmp_path / "unmoor.log"
    plane.kubectl("delete", "crd", DISRUPTION_CRD["metadata"]["name"])
    revoke(plane, cluster_role, "disruptions")

    def expect(problem, remedy):
        def is_reported():
            assert process.poll() is None, log.read_text()
            answer = probe(port)
            return answer.startswith("503") and problem in answer

        eventually(problem, is_reported, timeout_s=TIMEOUT_S)
        assert log.read_text().count(remedy) == 1, log.read_text()

    def expect_recovery():
        account.grant()
        eventually("readiness", lambda: probe(port) == "200 ok\n", timeout_s=TIMEOUT_S)

    with run_process(account.kubeconfig, log, *account.args, f"--health-port={port}") as process:
        expect("cannot list disruptions", "grant the permissions")
        account.grant()
        expect("does not serve disruptions", "| kubectl apply -f -")
        revoke(plane, role, "configmaps")
        revoke(plane, cluster_role, "jobs")
        revoke(plane, cluster_role, "events")
        plane.create(DISRUPTION_CRD)
        expect("cannot read the settings", "check --namespace and --settings-name")
        [rules] = (m for m in account.manifests if CONFIG_MAP_NAME in str(m.get("rules")))
        plane.kubectl("apply", "--filename=-", input=json.dumps(rules))
        expect("forbidden to list or watch jobs", "grant list and watch on jobs")
        grant_jobs = {"apiGroups": ["batch"], "resources": ["jobs"], "verbs": ["list", "watch"]}
        patch = [{"op": "add", "path": "/rules/-", "value": grant_jobs}]
        plane.kubectl("patch", *cluster_role, "--type=json", f"--patch={json.dumps(patch)}")
        expect("forbidden to create events, patch events\n", "upgrade the Helm release")
        expect_recovery()

        revoke(plane, role, "leases")
        expect("the leader lease", "Grant this service account")
        expect_recovery()
