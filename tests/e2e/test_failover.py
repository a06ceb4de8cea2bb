"""Another process finishes a command that is under way: a standby, or a newer release.

The command replaces an oversized node. A startup taint holds it in the phase Launching until the
test removes that taint. The audit log counts what all the processes did together.
"""

import json
import os
import signal
import subprocess
from collections import Counter
from datetime import UTC, datetime

import pytest

from tests.support.e2e import releases
from tests.support.e2e.account import Account, audited_plane
from tests.support.e2e.deployment import DEPLOY, UNMOOR
from tests.support.e2e.karpenter import conditions, requirement
from tests.support.e2e.observe_mode import for_node_pool, settings, web_deployment
from tests.support.e2e.processes import machine, provisioner
from tests.support.real_time import eventually
from unmoor.model import names
from unmoor.model.crds.definitions import all_crds

pytestmark = pytest.mark.e2e

VALUES = {"cloud": "simulated", "api": "v1alpha5", "aws": {"region": ""}}
LOCAL = ("--address=127.0.0.1", "--metrics-port=0", "--health-port=0")
CLASS = {"apiVersion": "karpenter.k8s.aws/v1alpha1", "kind": "AWSNodeTemplate"}
ONE_REPLACEMENT = {"create machines": 1, "create instances": 1, "delete machines": 1}


class FailoverCluster:
    def __init__(self, plane):
        self.plane, self.processes = plane, {}
        self.account = None

    def install(self, crds, account):
        """Apply the CRDs and start the kubelets. `account` creates the controller's Account."""
        self.apply_crds(crds)
        self.plane.kubectl("apply", f"--filename={DEPLOY / 'namespace.yaml'}")
        self.plane.wait_for_service_account()
        self.account = account()
        self.spawn("kubelets", [UNMOOR, "sim", "nodes", "--speed=20"], self.plane.kubeconfig)

    def apply_crds(self, crds):
        self.plane.kubectl("apply", "--filename=-", input=crds)
        self.plane.wait_for_crds()

    def spawn(self, name, command, kubeconfig, **env):
        command = [*command, f"--kubeconfig={kubeconfig}"]
        self.processes[name] = self.plane.spawn(command, self.log_file(name), **env)
        return self.processes[name]

    def start(self, name, command, **env):
        command = [*command, f"--identity={name}"]
        process = self.spawn(name, command, self.account.kubeconfig, **env)
        self.until(f"ready {name}", lambda: '"ready"' in self.log_file(name).read_text())
        return process

    def log_file(self, name):
        return self.plane.directory / f"{name}.log"

    def until(self, what, probe):
        return eventually(what, probe, timeout_s=150)

    def wait(self, *args):
        self.plane.kubectl("wait", *args, "--timeout=150s", timeout_s=180)

    def wait_for_leader(self, name):
        """Return the time at which it acquired the Lease."""
        lease = ("lease/unmoor", "--namespace=karpenter")
        self.wait(*lease, "--for=create")
        self.wait(*lease, f"--for=jsonpath={{.spec.holderIdentity}}={name}")
        return datetime.fromisoformat(self.plane.get(*lease)["spec"]["acquireTime"])

    def find_starting_node(self, claim):
        found = self.plane.get("machine", claim)
        is_registered = conditions(found).get("MachineRegistered") == "True"
        return is_registered and found["status"]["nodeName"]

    def finish_startup(self, node):
        self.plane.kubectl("taint", "node", node, "starting-")

    def begin_replacement(self):
        """Launch a node that stays and one that is replaced; return the replacement's node."""
        on_demand = requirement(names.CAPACITY_TYPE, names.ON_DEMAND)
        startup = [{"key": "starting", "effect": "NoSchedule"}]
        pool = provisioner(startupTaints=startup, requirements=[on_demand])
        large = for_node_pool("dear", machine("large"))
        large["spec"]["requirements"] = [requirement(names.INSTANCE_TYPE, "m5.4xlarge"), on_demand]
        selectors = {"subnetSelector": {"a": "b"}, "securityGroupSelector": {"a": "b"}}
        self.plane.create(
            settings(**{"featureGates.driftEnabled": "true"}),
            {**CLASS, "metadata": {"name": "any"}, "spec": selectors},
            provisioner(labels={"team": "a"}),
            for_node_pool("dear", pool),
            large,
        )
        self.wait("machine/large", "--for=condition=MachineInitialized")
        # The controller creates this Machine, so it has the drift hashes of that release.
        other = json.loads(json.dumps(web_deployment()).replace('"web"', '"other"'))
        other["spec"]["template"]["spec"]["nodeSelector"] = {names.PROVISIONER_NAME: "default"}
        self.plane.create(web_deployment(), other)
        self.wait("deployments", "--all", "--for=jsonpath={.status.readyReplicas}=1")
        self.before = Counter(self.account.list_writes())
        enable = '--patch={"spec": {"consolidation": {"enabled": true}}}'
        self.plane.kubectl("patch", "provisioner/dear", "--type=merge", enable)
        [command] = self.until("command", lambda: self.plane.get("disruptions")["items"])
        self.replacement = command["spec"]["replacements"][0]["name"]
        self.wait(f"machine/{self.replacement}", "--for=create")
        return self.until("replacement", lambda: self.find_starting_node(self.replacement))

    def expect_one_replacement(self):
        self.wait("disruptions", "--all", "--for=jsonpath={.status.phase}=Succeeded")
        self.wait("machine/large", "--for=delete")
        self.wait("deployments", "--all", "--for=jsonpath={.status.readyReplicas}=1")
        writes = Counter(self.account.list_writes()) - self.before
        expected = ONE_REPLACEMENT | {"create disruptions": 1, "create pods/eviction": 1}
        assert {write: writes[write] for write in expected} == expected
        machines = self.plane.get("machines")["items"]
        assert len(machines) == 2
        assert self.replacement in {item["metadata"]["name"] for item in machines}
        assert all(conditions(item).get("MachineDrifted") != "True" for item in machines)
        assert self.account.find_forbidden() == set()


@pytest.fixture
def cluster(tmp_path):
    with audited_plane(tmp_path) as plane:
        started = FailoverCluster(plane)
        try:
            yield started
        finally:
            for process in started.processes.values():
                process.kill()
                process.wait()
    for name in started.processes:
        assert "Traceback" not in started.log_file(name).read_text()


def current_crds(group=""):
    items = [crd for crd in all_crds() if group in {"", crd["spec"]["group"]}]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "paused"])
def test_the_standby_finishes_the_command(cluster, fault):
    cluster.install(current_crds(), lambda: Account.from_chart(cluster.plane, "standalone", VALUES))
    command = [UNMOOR, *cluster.account.args]
    leader = cluster.start("first", command)
    cluster.wait_for_leader("first")
    cluster.start("second", command)
    node = cluster.begin_replacement()

    leader.send_signal(fault)
    failed_at = datetime.now(UTC)  # noqa: TID251 - only reported
    takeover = cluster.wait_for_leader("second") - failed_at
    print(f"takeover after {takeover.total_seconds():.1f} s")  # noqa: T201 - shown with -rP
    cluster.finish_startup(node)
    # The old leader wakes up to a ready replacement, so its next step would be the deletion.
    leader.send_signal(signal.SIGCONT)

    cluster.expect_one_replacement()
    if fault == signal.SIGSTOP:
        assert leader.poll() is None
        assert cluster.log_file("first").read_text().count("waiting for the lease") == 2


@pytest.mark.parametrize("version", releases.COMMITS)
def test_an_upgrade_finishes_the_command_and_drifts_nothing(cluster, version, tmp_path_factory):
    old, env = releases.PROGRAM, releases.extract(version, tmp_path_factory.mktemp("release"))
    crds = subprocess.check_output([*old, "crds"], env=os.environ | env, text=True)
    cluster.install(crds, lambda: Account.from_deploy(cluster.plane))
    args = ("run", "--cloud=simulated", "--cluster-name=shop", *LOCAL)
    previous = cluster.start("old", [*old, *args], **env)
    node = cluster.begin_replacement()
    [other] = cluster.plane.get("machines", f"-l{names.PROVISIONER_NAME}=default")["items"]

    cluster.apply_crds(current_crds("unmoor.dev"))
    previous.terminate()
    assert previous.wait() == 0
    cluster.start("new", [UNMOOR, *args])
    cluster.wait_for_leader("new")
    cluster.finish_startup(node)

    cluster.expect_one_replacement()
    # Drift is being checked on the old release's Machine: an edit of its pool is noticed.
    edit = '--patch={"spec": {"labels": {"team": "b"}}}'
    cluster.plane.kubectl("patch", "provisioner/default", "--type=merge", edit)
    cluster.wait(f"machine/{other['metadata']['name']}", "--for=condition=MachineDrifted")
