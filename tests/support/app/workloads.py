"""Workloads in a dump whose pods start slowly, fail or are refused."""

from tests.support.app.kubectl_dumps import obj, pod
from tests.support.app.running_work import after
from unmoor.sim.apiserver.json_patch import merge

DAY_S = 24 * 3600


def replica(name, node_name, *, age_s=DAY_S, start_s=5, kind="ReplicaSet", **container):
    """Return a ready pod. Its owner is named by the part of its name before the last dash."""
    owner = name.rpartition("-")[0]
    ref = {"apiVersion": "apps/v1", "kind": kind, "name": owner, "uid": f"{kind}-{owner}"}
    body = pod(name, node_name)
    body["spec"]["containers"][0] |= {"image": f"{owner}:1", **container}
    started_at = after(seconds=-age_s)
    ready = {
        "type": "Ready",
        "status": "True",
        "lastTransitionTime": after(seconds=start_s - age_s),
    }
    meta = {"ownerReferences": [ref | {"controller": True}], "labels": {"app": owner}}
    status = {"startTime": started_at, "conditions": [ready]}
    return merge(body, {"metadata": meta | {"creationTimestamp": started_at}, "status": status})


def unready(name, node_name, reason="", *, age_s=3600, **more):
    """Return a pod that waits for ``reason``, or else runs without becoming ready."""
    ready = {"type": "Ready", "status": "False", "lastTransitionTime": after(seconds=-age_s)}
    state = {"waiting": {"reason": reason}} if reason else {"running": {}}
    status = {
        "phase": "Running" if reason in {"", "CrashLoopBackOff"} else "Pending",
        "conditions": [ready],
        "containerStatuses": [{"name": "c", "state": state}],
    }
    return merge(replica(name, node_name, age_s=age_s, **more), {"status": status})


def failed_late(name, node_name, reason="", *, age_s=DAY_S):
    """Return a pod that was ready until an hour ago."""
    status = unready(name, node_name, reason)["status"] | {"startTime": after(seconds=-age_s)}
    return replica(name, node_name, age_s=age_s) | {"status": status}


def crashing(name, node_name, *, restarts=200, run_s=90, up_s=10, **more):
    """Return a pod that is Ready, because its container was restarted ``up_s`` ago."""
    times = {"startedAt": after(seconds=-up_s - run_s), "finishedAt": after(seconds=-up_s)}
    status = {"name": "c", "restartCount": restarts, "lastState": {"terminated": times}}
    body = replica(name, node_name, start_s=DAY_S - up_s, **more)
    return merge(body, {"status": {"containerStatuses": [status]}})


def with_claim(body, claim_name=""):
    claim = {"claimName": claim_name or f"data-{body['metadata']['name']}"}
    return merge(body, {"spec": {"volumes": [{"name": "data", "persistentVolumeClaim": claim}]}})


def owner(name, replicas, kind="ReplicaSet", refusal="", **spec):
    failure = {"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate"}
    status = {"conditions": [failure | {"message": refusal}]} if refusal else {}
    return obj(kind, name, spec={"replicas": replicas, **spec}, status=status)


def deployment(name, nodes, cpu="500m", **more):
    """Return a Deployment whose pod surges if it is the only one."""
    parent = owner(name, len(nodes), "Deployment", selector={"matchLabels": {"app": name}})
    ref = {"apiVersion": "apps/v1", "kind": "Deployment", "name": name, "controller": True}
    labels = {"app": name, "pod-template-hash": "1"}
    meta = {"ownerReferences": [ref | {"uid": parent["metadata"]["uid"]}], "labels": labels}
    revision = merge(owner(name, len(nodes), selector={"matchLabels": labels}), {"metadata": meta})
    size = {"resources": {"requests": {"cpu": cpu}}}
    pods = (replica(f"{name}-{i}", on, **size, **more) for i, on in enumerate(nodes))
    return [parent, revision, *(merge(pod, {"metadata": {"labels": labels}}) for pod in pods)]
