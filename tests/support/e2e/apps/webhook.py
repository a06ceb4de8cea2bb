"""Installs the chart in mode webhook beside the applications, and renews its certificate."""

import json
import re
import ssl

from hack.release.manifests import CHART
from tests.support.e2e import chart
from tests.support.e2e.apps.workloads import POOL_LABELS
from tests.support.real_time import TIMEOUT_S
from unmoor.app.webhook.registration import decode
from unmoor.model import names

IN_NAMESPACE, SECRET = "--namespace=karpenter", "secret/unmoor-webhook"
VALUES = {
    "image": {"repository": "localhost/unmoor", "tag": "test", "pullPolicy": "Never"},
    "mode": "webhook",
    # The replicas run on the nodes that are drained.
    "nodeSelector": POOL_LABELS,
}


def install(cluster):
    """Return once the self-check has passed. The cluster has neither Karpenter nor a CRD."""
    plane = cluster.plane
    options = (IN_NAMESPACE, f"--kubeconfig={plane.kubeconfig}", "--create-namespace")
    args = ("install", "unmoor", CHART, "--values=-", *options)
    result = chart.run_tool("helm", *args, stdin=json.dumps(VALUES))
    assert result.returncode == 0, result.stderr
    cluster.wait_for_pods("unmoor-", 2)

    def is_reachable():
        leases = plane.get("leases", IN_NAMESPACE)["items"]
        states = (x["metadata"].get("annotations", {}).get(names.WEBHOOK_STATUS) for x in leases)
        return names.WEBHOOK_REACHABLE in states

    cluster.until("a successful self-check", is_reachable)


def renew_certificate(cluster):
    """Empty the Secret, and return once the Service presents the new certificate."""
    plane = cluster.plane
    address = plane.get("service/unmoor-webhook", IN_NAMESPACE)["spec"]["clusterIP"]

    def read_stored():
        return decode(plane.get(SECRET, IN_NAMESPACE).get("data", {}).get("tls.crt"))

    old = read_stored()
    plane.kubectl("patch", SECRET, IN_NAMESPACE, '--patch={"data":null}')
    new = cluster.until("a new certificate", read_stored)
    assert new != old
    cluster.until(
        "the switch to it",
        lambda: ssl.get_server_certificate((address, 443), timeout=TIMEOUT_S) == new,
    )


def count_failed_calls(plane):
    """Return how often the API server has admitted an eviction without the webhook's answer."""
    metrics = plane.kubectl("get", "--raw=/metrics").stdout
    series = (
        rf'(?m)^apiserver_admission_webhook_fail_open_count{{name="{names.WEBHOOK_NAME}".* (\d+)$'
    )
    return sum(map(int, re.findall(series, metrics)))
