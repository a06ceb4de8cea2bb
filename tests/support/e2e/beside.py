"""Runs `unmoor run --mode beside` next to real Karpenter, with the chart's arguments and roles."""

import json
import os
import subprocess
from contextlib import contextmanager

from tests.support.e2e.account import Account, list_evicted_pods
from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.karpenter import NAMESPACE, POLL_S, Karpenter, conditions
from tests.support.real_time import TIMEOUT_S, eventually
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.model import names
from unmoor.model.cloudprovider.price_status import REAL
from unmoor.model.config.settings import CONFIG_MAP_NAME

FAST_SETTINGS = {
    "timing.disruptionInterval": "1s",
    "timing.consolidationValidationDelay": "1s",
    "timing.karpenterNominationTTL": "2s",
    "timing.nodePoolHashDelay": "2s",
    "timing.replacementPollInterval": "1s",
    "timing.maxReplacementPollInterval": "1s",
    "unmoor.maxConsecutiveFailures": "0",
    "unmoor.driftBakeTime": "0s",
}


class Beside:
    """The controller's process, and queries for its effects. ``start`` is its only entry point."""

    def __init__(self, karpenter: Karpenter, mode: str = "beside", account=None) -> None:
        self.program = (UNMOOR,)
        self.karpenter, self.plane = karpenter, karpenter.plane
        self.account = account or Account.from_chart(
            self.plane, mode, release=mode, namespace=NAMESPACE
        )
        self.log_file = self.plane.directory / f"{mode}.log"
        self.process = None
        prices = self.plane.directory / "spot-prices.json"
        prices.write_text(json.dumps(list_spot_prices(karpenter.catalog)))
        self.price_args = (f"--prices={prices}", "--keep-rest")
        """The kwok provider publishes no prices. Without these, spot prices are only estimates."""
        self.env = {"HOME": str(self.plane.directory)}
        if karpenter.publishes_prices:
            # The chart's roles only let the controller read them as it does inside a cluster.
            self.price_args, self.env["KUBERNETES_SERVICE_HOST"] = (), "127.0.0.1"

    def start(self, *args: str) -> None:
        command = [
            *(*self.program, *self.account.args, f"--kubeconfig={self.account.kubeconfig}"),
            *("--identity=unmoor", "--log-format=text", *self.price_args, *args),
        ]
        environment = os.environ | self.env
        with self.log_file.open("a") as log:
            self.process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def stop(self) -> None:
        """Stop the controller as the kubelet would, so that it releases its Lease."""
        self.process.terminate()
        self.process.wait()
        self.process = None

    def restart(self, *args: str) -> None:
        self.kill()
        self.start(*args)

    def configure(self, settings=None, *, is_fast=True) -> None:
        """Replace the settings with these, and by default also the fast ones."""
        config_map = {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": CONFIG_MAP_NAME, "namespace": NAMESPACE},
            "data": (FAST_SETTINGS if is_fast else {}) | (settings or {}),
        }
        file = self.plane.directory / "settings.json"
        file.write_text(json.dumps(config_map))
        self.plane.kubectl("apply", f"--filename={file}")

    def cli(self, *args: str) -> str:
        """Run another command of unmoor as the cluster's administrator, and return its output."""
        command = [UNMOOR, *args, f"--kubeconfig={self.plane.kubeconfig}"]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=300)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def read(self, *args: str):
        """Run a command that reads the cluster and its settings, and return its report."""
        return json.loads(self.cli(*args, f"--namespace={NAMESPACE}", "--output=json"))

    def until(self, what: str, probe):
        def checked():
            assert self.process is None or self.process.poll() in {None, -9}, self.log_tail()
            return probe()

        try:
            return eventually(what, checked, timeout_s=TIMEOUT_S, poll_s=POLL_S)
        except BaseException as error:
            error.add_note(self.log_tail())
            error.add_note(self.describe_pending_pods())
            raise

    def describe_pending_pods(self) -> str:
        """Say whether each Pending pod waits for kube-scheduler or for its kubelet."""
        columns = "POD:.metadata.name,NODE:.spec.nodeName,CAUSE:.status.conditions[*].message"
        query = ("--field-selector=status.phase=Pending", f"--output=custom-columns={columns}")
        return self.plane.kubectl("get", "pods", *query, check=False).stdout

    def log_tail(self) -> str:
        return self.log_file.read_text()[-6000:] if self.log_file.exists() else ""

    def patch(self, kind: str, name: str, body) -> None:
        self.plane.kubectl("patch", kind, name, "--type=merge", "--patch", json.dumps(body))

    def edit_template(self, pool, **spec) -> None:
        self.patch("nodepool", pool, {"spec": {"template": {"spec": spec}}})

    def hold_replacement(self, pool):
        """Drift the pool, and return a replacement that waits for the taint `starting` to go."""
        self.edit_template(pool, startupTaints=[{"key": "starting", "effect": "NoSchedule"}])
        [node] = self.until("replacement", lambda: find_starting(self, pool))
        return next(c for c in self.karpenter.claims(pool) if c["status"]["nodeName"] == node)

    def wait_for_real_prices(self) -> None:
        def list_values():
            leases = self.plane.get("leases", f"--namespace={NAMESPACE}")["items"]
            return [x["metadata"].get("annotations", {}).get(names.SPOT_PRICES) for x in leases]

        self.until("real spot prices", lambda: REAL in list_values())

    def nodes(self, pool):
        return self.plane.get("nodes", f"--selector={names.NODE_POOL}={pool}")["items"]

    def commands(self, claims):
        """Return the Disruptions that remove any of these NodeClaims, oldest first."""
        uids = {claim["metadata"]["uid"] for claim in claims}
        found = self.plane.get("disruptions")["items"]
        own = [d for d in found if uids & {node["machineUID"] for node in d["spec"]["nodes"]}]
        return sorted(own, key=lambda command: command["metadata"]["creationTimestamp"])

    def wait_for_phase(self, claims, phase: str):
        """Wait until a Disruption of these NodeClaims is in the phase, and return it."""

        def find():
            matches = (c for c in self.commands(claims) if get_phase(c) == phase)
            return next(matches, None)

        return self.until(f"Disruption in phase {phase}", find)

    def wait_until_clean(self, pool) -> None:
        """Wait until the pool has no taint of unmoor's, and no NodeClaim that awaits cleanup.

        A command ends when its nodes are gone, and Karpenter removes their NodeClaims after that.
        """

        def is_clean():
            is_marked = any(is_tainted(n) or any(get_signals(n)) for n in self.nodes(pool))
            return not is_marked and not any(
                names.REPLACEMENT_FOR in claim["metadata"].get("annotations", {})
                or "deletionTimestamp" in claim["metadata"]
                for claim in self.karpenter.claims(pool)
            )

        self.until("removal of taints and unused replacements", is_clean)

    def wait_for_event(self, name: str, reason: str, text: str = "") -> str:
        """Return the messages of an object's events with this reason, once one has the text."""
        selector = f"--field-selector=involvedObject.name={name},reason={reason}"

        def read():
            events = self.plane.get("events", "--all-namespaces", selector)["items"]
            messages = "\n".join(event["message"] for event in events)
            return messages if text in messages else ""

        return self.until(f"{reason} event of {name} with {text!r}", read)

    def count_evictions(self, prefix: str) -> int:
        """Count the evictions of pods whose names start with the prefix, by the audit log."""
        return sum(name.startswith(prefix) for name in list_evicted_pods(self.plane))

    def count_karpenters_claims(self, pool) -> int:
        """Count the NodeClaims that Karpenter itself has ever created in the pool."""
        lines = self.karpenter.log_file.read_text().splitlines()
        created = (json.loads(line) for line in lines if '"created nodeclaim"' in line)
        return sum(entry["NodePool"]["name"] == pool for entry in created)


def list_spot_prices(catalog=()):
    """Return the spot prices that Karpenter was given, in the format of a price file."""
    return {
        kind.name: {
            o.zone: {names.SPOT: o.price_usd_per_h}
            for o in kind.offerings
            if o.capacity_type == names.SPOT
        }
        for kind in catalog or ec2_types()
        if any(o.capacity_type == names.SPOT for o in kind.offerings)
    }


def get_phase(command) -> str:
    return command.get("status", {}).get("phase", "Pending")


def is_tainted(node) -> bool:
    return any(taint["key"] == names.DISRUPTED for taint in node["spec"].get("taints", ()))


def get_signals(node) -> tuple[bool, bool]:
    """Return whether the node is excluded from load balancers, and has the drain signal."""
    taints = [taint["key"] for taint in node["spec"].get("taints", ())]
    is_excluded = names.EXCLUDE_FROM_LOAD_BALANCERS in node["metadata"]["labels"]
    return is_excluded, names.TO_BE_DELETED in taints


def find_starting(beside: Beside, pool) -> list[str]:
    """Name the pool's nodes that only a startup taint keeps from being initialized."""
    return [
        claim["status"]["nodeName"]
        for claim in beside.karpenter.claims(pool)
        if any(
            c["reason"] == "StartupTaintsExist"
            for c in claim.get("status", {}).get("conditions", ())
        )
    ]


def is_drifted(claim) -> bool:
    return conditions(claim).get("Drifted") == "True"


@contextmanager
def run_beside(karpenter: Karpenter, mode: str = "beside", account=None):
    beside = Beside(karpenter, mode, account)
    beside.configure()
    beside.start()
    try:
        yield beside
    finally:
        beside.kill()
    assert "Traceback" not in beside.log_file.read_text(), beside.log_tail()
    assert beside.account.find_forbidden() == set()
