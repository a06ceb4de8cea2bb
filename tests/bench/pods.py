"""JSON templates of realistic pods, one per owner.

A template is a pod's JSON with placeholders where the pods of one owner differ. Filling one takes
microseconds, so 150,000 pods are generated in seconds. The pods have two containers with probes and
environment, conditions, and managedFields, which are about 40% of the size as in real clusters.
"""

import json
from collections.abc import Mapping
from typing import Any

from unmoor.model.core.meta import JSON

DELIMITER = "\x1a"
"""Encloses the name of a placeholder."""
_ENCODED_DELIMITER = b"\\u001a"


def placeholder(name: str) -> str:
    """Return a placeholder for ``JsonTemplate.fill``."""
    return f"{DELIMITER}{name}{DELIMITER}"


class JsonTemplate:
    """A JSON text with placeholders."""

    def __init__(self, body: JSON) -> None:
        """Split the text at its placeholders."""
        text = json.dumps(body, separators=(",", ":")).encode()
        self._parts: list[bytes] = text.split(_ENCODED_DELIMITER)
        self._names = [part.decode() for part in self._parts[1::2]]

    def fill(self, values: Mapping[str, bytes]) -> bytes:
        """Return the text with these values filled in."""
        parts = self._parts.copy()
        parts[1::2] = [values[name] for name in self._names]
        return b"".join(parts)


def pod_template(owner: JSON, app: str, namespace: str, *, is_daemon: bool = False) -> JsonTemplate:
    """Return the template for one owner's pods.

    The placeholders are name, uid, version, node, ip, token, born, up, digest, owner, ready and
    phase.
    """
    labels = _labels(owner, app)
    body = {
        "metadata": {
            "name": placeholder("name"),
            "generateName": f"{owner['name']}-",
            "namespace": namespace,
            "uid": placeholder("uid"),
            "resourceVersion": placeholder("version"),
            "generation": 1,
            "creationTimestamp": placeholder("born"),
            "labels": labels,
            "annotations": {
                "checksum/config": f"{stable_hash(app)}",
                "prometheus.io/port": "9090",
                "prometheus.io/scrape": "true",
            },
            "ownerReferences": [owner],
            "managedFields": _managed_fields(app, labels),
        },
        "spec": _spec(app, is_daemon=is_daemon),
        "status": _status(app),
    }
    return JsonTemplate(body)


def stable_hash(text: str) -> str:
    """Return a pod-template-style hash that is the same in every process."""
    number = 5381
    for letter in text:
        number = (number * 33 + ord(letter)) % 2**40
    return f"{number:010x}"


def _labels(owner: JSON, app: str) -> dict[str, str]:
    labels = {
        "app.kubernetes.io/component": "server",
        "app.kubernetes.io/instance": app,
        "app.kubernetes.io/managed-by": "Helm",
        "app.kubernetes.io/name": app,
        "app.kubernetes.io/version": "1.27.3",
    }
    match owner["kind"]:
        case "ReplicaSet":
            own = {"pod-template-hash": stable_hash(owner["name"])}
        case "StatefulSet":
            own = {"statefulset.kubernetes.io/pod-name": placeholder("name")}
        case "Job":
            own = {"batch.kubernetes.io/job-name": owner["name"]}
        case _:
            own = {"controller-revision-hash": stable_hash(owner["name"])}
    return labels | own


def _managed_fields(app: str, labels: Mapping[str, str]) -> list[JSON]:
    """The controller manages the spec, and the kubelet the status."""
    plain: JSON = {
        ".": {},
        "f:image": {},
        "f:imagePullPolicy": {},
        "f:name": {},
        "f:resources": {".": {}, "f:limits": {"f:memory": {}}, "f:requests": {"f:cpu": {}}},
    }
    variables: JSON = {
        f'k:{{"name":"{variable["name"]}"}}': {".": {}, "f:name": {}, "f:value": {}}
        for variable in _ENV
    }
    main = plain | {"f:env": variables, "f:readinessProbe": _PROBE_FIELDS}
    containers = {f'k:{{"name":"{app}"}}': main, 'k:{"name":"proxy"}': plain}
    spec = {
        "f:containers": containers,
        "f:dnsPolicy": {},
        "f:restartPolicy": {},
        "f:schedulerName": {},
        "f:securityContext": {},
        "f:terminationGracePeriodSeconds": {},
    }
    meta: JSON = {
        "f:annotations": {".": {}, "f:checksum/config": {}, "f:prometheus.io/port": {}},
        "f:generateName": {},
        "f:labels": {".": {}} | {f"f:{name}": {} for name in labels},
        "f:ownerReferences": {".": {}, f'k:{{"uid":"{placeholder("owner")}"}}': {}},
    }
    condition: JSON = {".": {}, "f:lastTransitionTime": {}, "f:status": {}, "f:type": {}}
    status = {
        "f:conditions": {f'k:{{"type":"{kind}"}}': condition for kind in _CONDITIONS},
        "f:containerStatuses": {},
        "f:hostIP": {},
        "f:phase": {},
        "f:podIP": {},
        "f:podIPs": {".": {}, f'k:{{"ip":"{placeholder("ip")}"}}': {".": {}, "f:ip": {}}},
        "f:startTime": {},
    }
    return [
        _entry("kube-controller-manager", "born", {"f:metadata": meta, "f:spec": spec}),
        _entry("kubelet", "up", {"f:status": status}) | {"subresource": "status"},
    ]


def _entry(manager: str, when: str, fields: JSON) -> JSON:
    return {
        "manager": manager,
        "operation": "Update",
        "apiVersion": "v1",
        "time": placeholder(when),
        "fieldsType": "FieldsV1",
        "fieldsV1": fields,
    }


_PROBE_FIELDS: JSON = {
    ".": {},
    "f:failureThreshold": {},
    "f:httpGet": {".": {}, "f:path": {}, "f:port": {}, "f:scheme": {}},
    "f:periodSeconds": {},
}
_PROBE: JSON = {
    "httpGet": {"path": "/healthz", "port": 8080, "scheme": "HTTP"},
    "timeoutSeconds": 1,
    "periodSeconds": 10,
    "successThreshold": 1,
    "failureThreshold": 3,
}
_ENV = (
    {"name": "LISTEN_ADDRESS", "value": "0.0.0.0:8080"},
    {"name": "LOG_LEVEL", "value": "info"},
)
_CONDITIONS = (
    "PodReadyToStartContainers",
    "Initialized",
    "Ready",
    "ContainersReady",
    "PodScheduled",
)


def _spec(app: str, *, is_daemon: bool) -> JSON:
    volume = f"kube-api-access-{placeholder('token')}"
    missing = ("not-ready", "unreachable")
    tolerations: list[JSON] = [
        {
            "key": f"node.kubernetes.io/{condition}",
            "operator": "Exists",
            "effect": "NoExecute",
            **({} if is_daemon else {"tolerationSeconds": 300}),
        }
        for condition in missing
    ]
    if is_daemon:
        tolerations += [
            {"key": f"node.kubernetes.io/{condition}-pressure", "operator": "Exists"}
            for condition in ("disk", "memory", "pid")
        ]
    return {
        "volumes": [
            {"name": "config", "configMap": {"name": f"{app}-config", "defaultMode": 420}},
            {
                "name": volume,
                "projected": {
                    "sources": [
                        {"serviceAccountToken": {"expirationSeconds": 3607, "path": "token"}},
                        {"configMap": {"name": "kube-root-ca.crt"}},
                    ],
                    "defaultMode": 420,
                },
            },
        ],
        "containers": [_container(app, name, volume) for name in (app, "proxy")],
        "restartPolicy": "Always",
        "terminationGracePeriodSeconds": 30,
        "dnsPolicy": "ClusterFirst",
        "serviceAccountName": app,
        "nodeName": placeholder("node"),
        "securityContext": {},
        "schedulerName": "default-scheduler",
        "tolerations": tolerations,
        "priority": 0,
        "preemptionPolicy": "PreemptLowerPriority",
    }


def _container(app: str, name: str, volume: str) -> JSON:
    is_main = name == app
    return {
        "name": name,
        "image": _image(app, name),
        **({"env": _ENV, "readinessProbe": _PROBE} if is_main else {}),
        "ports": [{"name": "http", "containerPort": 8080, "protocol": "TCP"}],
        "resources": {
            "limits": {"memory": "512Mi" if is_main else "128Mi"},
            "requests": {"cpu": f"{50 + int(stable_hash(app), 16) % 200 * 10}m", "memory": "128Mi"},
        },
        "volumeMounts": [
            {"name": "config", "mountPath": "/etc/app"},
            {
                "name": volume,
                "readOnly": True,
                "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount",
            },
        ],
        "terminationMessagePath": "/dev/termination-log",
        "terminationMessagePolicy": "File",
        "imagePullPolicy": "IfNotPresent",
    }


def _image(app: str, name: str) -> str:
    return f"registry.example.com/{app}/{name}:1.27.3"


def _status(app: str) -> JSON:
    when = {
        "PodReadyToStartContainers": "up",
        "Initialized": "born",
        "Ready": "up",
        "ContainersReady": "up",
        "PodScheduled": "born",
    }
    running: JSON = {"running": {"startedAt": placeholder("up")}}
    return {
        "phase": placeholder("phase"),
        "conditions": [
            {
                "type": kind,
                "status": placeholder("ready") if kind == "Ready" else "True",
                "lastProbeTime": None,
                "lastTransitionTime": placeholder(when[kind]),
            }
            for kind in _CONDITIONS
        ],
        "hostIP": "10.0.17.4",
        "podIP": placeholder("ip"),
        "podIPs": [{"ip": placeholder("ip")}],
        "startTime": placeholder("born"),
        "containerStatuses": [
            {
                "name": name,
                "state": running,
                "lastState": {},
                "ready": True,
                "restartCount": 0,
                "image": _image(app, name),
                "imageID": f"sha256:{placeholder('digest')}",
                "containerID": f"containerd://{placeholder('digest')}",
                "started": True,
            }
            for name in (app, "proxy")
        ],
        "qosClass": "Burstable",
    }


def encode_values(values: Mapping[str, Any]) -> Mapping[str, bytes]:
    """Encode placeholder values as bytes."""
    return {name: str(value).encode() for name, value in values.items()}
