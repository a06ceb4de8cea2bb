"""A real Prometheus raises the chart's alerts from the metrics of a pass over a broken cluster."""

import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from tests.support.app.kubectl_dumps import load_snapshot, obj
from tests.support.app.metrics import FakeClock
from tests.support.app.running_work import after, pool
from tests.support.app.v1_dumps import member
from tests.support.app.workloads import owner, replica, unready
from tests.support.e2e.prometheus import watching_alerts
from tests.support.lifecycle.reconcilers import reconcile_disruption
from tests.support.local_volumes import BOUND, LOCAL, claim_spec, mount, term, volume_spec
from tests.support.real_time import eventually
from unmoor.app.observability.metrics import Metrics
from unmoor.model import names
from unmoor.sim.apiserver.json_patch import merge
from unmoor.steps.effects import MetricSample

pytestmark = pytest.mark.e2e

ALERTS = (
    "UnmoorZoneDown",
    "UnmoorLocalVolumeKeepsNode",
    "UnmoorNodeCannotStartPods",
    "UnmoorUnhealthyWorkloadKeepsNodes",
)


def list_dead_zone():
    lost = {"type": "Ready", "status": "Unknown", "lastTransitionTime": after(minutes=-10)}
    for name in ("lost-1", "lost-2"):
        node, claim = member(name, labels={names.ZONE: "us-east-1c"})
        yield from (merge(node, {"status": {"conditions": [lost]}}), claim)


def build_cluster():
    database = merge(
        replica("db-0", "data", kind="StatefulSet"), {"spec": {"volumes": [mount("d")]}}
    )
    return load_snapshot(
        pool(),
        *list_dead_zone(),
        *member("data", "Drifted"),
        *(owner("db", 1, "StatefulSet"), database),
        obj("PersistentVolume", "d", spec=volume_spec(LOCAL, term("data"))),
        obj("PersistentVolumeClaim", "d", {"annotations": BOUND}, spec=claim_spec("d")),
        *member("web", "Drifted"),
        *(owner("web", 2, refusal="denied"), replica("web-0", "web")),
        *member("stuck"),
        *(unready(f"{name}-0", "stuck", "ContainerCreating") for name in "xy"),
    )


@contextmanager
def serving(page):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Type", "text/plain; version=0.0.4")
            self.end_headers()
            self.wfile.write(page)

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


def test_each_lasting_hold_raises_its_alert(tmp_path):
    snapshot, metrics = build_cluster(), Metrics(FakeClock())
    step = reconcile_disruption(snapshot.store.freeze(), "all", None, snapshot.moment)
    for sample in (*step.metrics, MetricSample("leader")):
        metrics.record_sample(sample)

    with serving(metrics.render()) as port, watching_alerts(tmp_path, port) as is_firing:
        for alert in ALERTS:
            eventually(alert, lambda alert=alert: is_firing(alert), timeout_s=60, poll_s=0.5)

        assert not is_firing("UnmoorWorkloadNotRecovered")
