"""The applications of `make e2e-apps`. None has a PDB, an annotation or its own preStop hook."""

import base64
from dataclasses import dataclass

from tests.support import certificates
from tests.support.e2e import karpenter
from tests.support.e2e.apps import prestop
from tests.support.e2e.real_nodes import POD_IMAGE

PORT, PEER_PORT, TLS_PORT = 8080, 2380, 8443
IMAGE_PULL_S, VOLUME_ATTACH_S = 5, 15
POOL_LABELS = {"role": "apps"}

# The webhook proxies to itself, because nginx reads a request's body only to pass it on.
NGINX_CONFIG = """
daemon off;
error_log stderr crit;
events {}
http {
  access_log off;
  keepalive_timeout 0;
  client_body_buffer_size 64k;
  limit_req_zone $server_port zone=capacity:32k rate=8r/s;
  map $request_body $review_uid { '~"uid":"([^"]+)"' $1; }
  server {
    listen 8080;
    listen 8443 ssl;
    ssl_certificate /config/webhook.crt;
    ssl_certificate_key /config/webhook.key;
    location / { empty_gif; }
    location /limited { limit_req zone=capacity burst=8 nodelay; empty_gif; }
    location /review {
      proxy_set_header Review $review_uid;
      proxy_pass http://127.0.0.1:8080/allow;
    }
    location /allow {
      default_type application/json;
      return 200 '{"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
                   "response": {"uid": "$http_review", "allowed": true}}';
    }
  }
}
"""


@dataclass(frozen=True)
class App:
    """A workload and its Service. The cluster has no DNS, so each Service has a fixed address."""

    name: str
    address: str
    layout: tuple[int, ...]
    """The node on which each replica starts. Nodes 0 to 2 are replaced, and node 3 stays."""
    namespace: str = "default"

    @property
    def member_addresses(self):
        """Each member of etcd has a further Service, whose address ends with its ordinal."""
        return [f"{self.address}{ordinal}" for ordinal in range(len(self.layout))]


ETCDS = (App("etcd-packed", "10.0.0.10", (0, 0, 1)), App("etcd-spread", "10.0.0.11", (0, 1, 2)))
PLAIN = (App("plain-single", "10.0.0.20", (1,)), App("plain-triple", "10.0.0.21", (0, 1, 2)))
WITH_SLEEP = (
    App("prestop-single", "10.0.0.22", (1,), prestop.NAMESPACE),
    App("prestop-triple", "10.0.0.23", (0, 1, 2), prestop.NAMESPACE),
)
BUSY = App("busy", "10.0.0.24", (2, 2, 2, 1))
"""Each replica accepts 8 of the 20 requests a second, so it needs three of the four."""
WEBHOOKS = (
    App("plain-webhook", "10.0.0.25", (0,)),
    App("prestop-webhook", "10.0.0.26", (0,), prestop.NAMESPACE),
)
CONTROL = App("control", "10.0.0.27", (3,))
SERVERS = (*PLAIN, *WITH_SLEEP, BUSY, *WEBHOOKS, CONTROL)
APPS = (*ETCDS, *SERVERS)


def create_apps(plane):
    config = plane.directory / "nginx"
    config.mkdir()
    (config / "nginx.conf").write_text(NGINX_CONFIG)
    hosts = [f"{app.name}.{app.namespace}.svc" for app in WEBHOOKS]
    certificates.issue(plane.directory, "webhook", config / "webhook", hosts)
    plane.create(
        *(_build_service(app, app.name, app.address) for app in APPS),
        *(service for app in ETCDS for service in _build_member_services(app)),
        *(_build_etcd(app, plane) for app in ETCDS),
        *(_build_nginx(app, config) for app in SERVERS),
        *(_build_webhook_configuration(app, plane) for app in WEBHOOKS),
    )


def build_placeholder(name):
    """These pods use one host port, so each needs a node, and each node needs a replacement."""
    ports = [{"containerPort": 9000, "hostPort": 9000}]
    container = {"name": "main", "image": POD_IMAGE, "ports": ports}
    return karpenter.deployment(name, pool="", nodeSelector=POOL_LABELS, containers=[container])


def _build_service(app, name, address, **spec):
    ports = [{"name": f"tcp-{port}", "port": port} for port in (PORT, PEER_PORT, TLS_PORT)]
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name, "namespace": app.namespace},
        "spec": {"clusterIP": address, "ports": ports, "selector": {"app": app.name}, **spec},
    }


def _build_member_services(app):
    for ordinal, address in enumerate(app.member_addresses):
        name = f"{app.name}-{ordinal}"
        selector = {"statefulset.kubernetes.io/pod-name": name}
        yield _build_service(app, name, address, selector=selector, publishNotReadyAddresses=True)


def _build_workload(app, mounts, **container):
    probe = {"httpGet": {"path": "/readyz", "port": PORT}, "periodSeconds": 2, "timeoutSeconds": 5}
    container |= {
        "name": "main",
        "readinessProbe": probe,
        "volumeMounts": [
            {"name": name, "mountPath": f"/{name}", "readOnly": name != "data"} for name in mounts
        ],
    }
    workload = karpenter.deployment(
        app.name,
        pool="",
        replicas=len(app.layout),
        nodeSelector={} if app is CONTROL else POOL_LABELS,
        containers=[container],
        volumes=[{"name": name, "hostPath": {"path": str(path)}} for name, path in mounts.items()],
        automountServiceAccountToken=False,
        enableServiceLinks=False,  # etcd would read these variables as flags.
    )
    workload["metadata"]["namespace"] = app.namespace
    return workload


def _build_nginx(app, config):
    args = ["delay", str(IMAGE_PULL_S), "/usr/sbin/nginx", "-c", "/config/nginx.conf"]
    return _build_workload(app, {"config": config}, image="localhost/nginx:test", args=args)


def _build_etcd(app, plane):
    """All nodes share the data directory, so a member's data follows it as a volume would."""
    data = plane.directory / app.name
    data.mkdir()
    peers = (f"{i}=http://{address}:{PEER_PORT}" for i, address in enumerate(app.member_addresses))
    args = [
        *("delay", str(VOLUME_ATTACH_S), "/programs/etcd"),
        "--name=$(ORDINAL)",
        "--data-dir=/data/$(ORDINAL)",
        f"--listen-client-urls=http://0.0.0.0:{PORT}",
        f"--listen-peer-urls=http://0.0.0.0:{PEER_PORT}",
        f"--advertise-client-urls=http://{app.address}$(ORDINAL):{PORT}",
        f"--initial-advertise-peer-urls=http://{app.address}$(ORDINAL):{PEER_PORT}",
        f"--initial-cluster={','.join(peers)}",
        "--unsafe-no-fsync",
        "--log-level=error",
    ]
    ordinal = {"fieldRef": {"fieldPath": "metadata.labels['apps.kubernetes.io/pod-index']"}}
    env = [{"name": "ORDINAL", "valueFrom": ordinal}]
    mounts = {"programs": plane.binaries, "data": data}
    workload = _build_workload(app, mounts, image=POD_IMAGE, args=args, env=env)
    workload["spec"] |= {"serviceName": app.name, "podManagementPolicy": "Parallel"}
    return workload | {"kind": "StatefulSet"}


def _build_webhook_configuration(app, plane):
    service = {"namespace": app.namespace, "name": app.name, "port": TLS_PORT}
    pods = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}
    webhook = {
        "name": "pods.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "failurePolicy": "Fail",
        "objectSelector": {"matchLabels": {"webhook": app.name}},
        "rules": [pods | {"operations": ["CREATE"]}],
        "clientConfig": {
            "service": service | {"path": "/review"},
            "caBundle": base64.b64encode(plane.ca_file.read_bytes()).decode(),
        },
    }
    return {
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": app.name},
        "webhooks": [webhook],
    }
