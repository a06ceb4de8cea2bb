"""Manifests of local volumes and their claims, for dumps and for simulated clusters."""

from unmoor.model import names

LOCAL = {"local": {"path": "/mnt/disk"}}
HOST_PATH = {"hostPath": {"path": "/mnt/disk"}}
CSI = {"csi": {"driver": "disks.example.com", "volumeHandle": "disk"}}
BOUND = {names.BIND_COMPLETED: "yes"}


def term(*values, key=names.HOSTNAME, **more):
    """Return a term that lists values of one key. ``more`` maps further keys to one value each."""
    required = {key: [*values]} | {name: [value] for name, value in more.items()}
    return {
        "matchExpressions": [{"key": k, "operator": "In", "values": v} for k, v in required.items()]
    }


def volume_spec(source, *terms):
    sizes = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}}
    return {**source, **sizes, "nodeAffinity": {"required": {"nodeSelectorTerms": [*terms]}}}


def claim_spec(volume):
    requests = {"requests": {"storage": "1Gi"}}
    return {"accessModes": ["ReadWriteOnce"], "resources": requests, "volumeName": volume}


def mount(claim):
    return {"name": "data", "persistentVolumeClaim": {"claimName": claim}}
