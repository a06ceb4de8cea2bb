"""Under ``unmoor sim up``, a webhook registered with --webhook-url protects a kubectl drain."""

import shlex
import subprocess

from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.sim_up import start_sim
from tests.support.real_time import eventually

FREE_PORTS = ("--address=127.0.0.1", "--webhook-port=0", "--metrics-port=0", "--health-port=0")


def find_suggested_args(log_file):
    lines = log_file.read_text().splitlines()
    return next((shlex.split(line)[1:] for line in lines if line.startswith("  unmoor run ")), None)


def test_kubectl_drain_evicts_a_single_replica_only_after_its_successor_is_ready(tmp_path):
    directory, log_file = tmp_path / "sim", tmp_path / "webhook.log"
    options = ("--speed=1", "--mode=webhook", "--no-controller")
    with start_sim(directory, *options) as sim, log_file.open("w") as log:
        suggested = eventually("suggested command", lambda: find_suggested_args(directory / "log"))
        command = [UNMOOR, *suggested, *FREE_PORTS]
        sim.kubectl("create", "deployment", "nginx", "--image=nginx")
        with subprocess.Popen(command, stdout=log, stderr=log) as webhook:
            try:
                eventually("webhook", lambda: "the webhook is reachable" in log_file.read_text())
                sim.kubectl("rollout", "status", "deployment/nginx")
                [old] = sim.get("pods", "--selector=app=nginx")
                sim.kubectl("drain", old["spec"]["nodeName"], "--pod-selector=app=nginx")
            finally:
                webhook.terminate()

        [new] = sim.get("pods", "--selector=app=nginx")
        assert not sim.get("validatingwebhookconfigurations")

    timeline, name = (directory / "log").read_text(), old["metadata"]["name"]
    held = timeline.index(f"eviction of default/{name} blocked by a webhook")
    ready = timeline.index(f"{new['metadata']['name']} is ready")
    assert held < ready < timeline.index(f"evicted default/{name}")
