"""Small Karpenter v1 clusters in the middle of a rollout, in kubectl's format."""

import json

from tests.support.app.kubectl_dumps import CREATED_AT, NOW, obj, pod
from tests.support.app.v1_dumps import member, node_pool
from tests.support.model.v1_manifests import ec2_node_class
from unmoor.model import handover, kinds, names
from unmoor.model.moment import rfc3339
from unmoor.sim.apiserver.json_patch import merge


def hashes(key, value, version="v3"):
    return {key: value, f"{key}-version": version}


POOL_HASHES = hashes(names.KARPENTER_POOL_HASH, "1")
CLASS_HASHES = hashes(names.KARPENTER_CLASS_HASH, "7")


def annotated(item, annotations):
    return merge(item, {"metadata": {"annotations": annotations}})


def with_ready(item, *, generation=1, observed=1, status="True", message=""):
    ready = {"type": "Ready", "status": status, "reason": "Checked", "message": message}
    ready |= {"observedGeneration": observed, "lastTransitionTime": CREATED_AT}
    return merge(item, {"metadata": {"generation": generation}, "status": {"conditions": [ready]}})


def rolled_pool(name="main", *, is_adopted=True, annotations=None, budgets=("100%",), **arguments):
    """Return a pool whose status and hash are current."""
    disruption = {"budgets": [{"nodes": nodes} for nodes in budgets]}
    pool = with_ready(node_pool(name, disruption=disruption, **arguments))
    pool = annotated(pool, POOL_HASHES | (annotations or {}))
    return merge(pool, handover.adopt_patch(pool)) if is_adopted else pool


def node_class(*images):
    amis = [{"id": image, "requirements": []} for image in images or ("ami-1",)]
    subnets = [{"id": f"subnet-{zone}", "zone": f"eu-west-1{zone}"} for zone in "abc"]
    status = {"amis": amis, "subnets": subnets, "securityGroups": [{"id": "sg-1"}]}
    spec = ec2_node_class()["spec"]
    meta = {"annotations": CLASS_HASHES}
    return with_ready(obj("EC2NodeClass", "class", meta, spec=spec, status=status))


def dump(*items, listed=()):
    header = {"takenAt": NOW, "listed": ["PodDisruptionBudget", *listed]}
    done = obj("Pod", "done", {"namespace": "other"}, status={"phase": "Succeeded"})
    items = [node_class(), done, *items]
    return json.dumps({"apiVersion": "v1", "kind": "List", "unmoor": header, "items": items})


def busy_node(name, *conditions, pod_annotations=None, claim=None, **arguments):
    """Return a node, its NodeClaim with the current hashes and image, and a pod."""
    node, base = member(name, *conditions, **arguments)
    base = merge(annotated(base, POOL_HASHES | CLASS_HASHES), {"status": {"imageID": "ami-1"}})
    web = merge(pod(f"web-{name}", name, pod_annotations), {"metadata": {"labels": {"app": name}}})
    return [node, merge(base, claim or {}), web]


def drift_command(name, node="gone", *, revision=None, phase="Succeeded", **status):
    """Return a Disruption of the pool main. With ``revision``, it takes part in a canary."""
    spec = {
        "method": "drift",
        "action": "replace",
        "nodes": [{"name": node, "uid": f"Node-{node}"}],
        "nodePools": {"main": {"nodes": [node]}},
        "revisions": {"main": revision} if revision else {},
    }
    ended = {"finishedAt": NOW} if phase == "Succeeded" else {}
    return obj("Disruption", name, spec=spec, status={"phase": phase, **ended, **status})


async def halt(cluster):
    """Halt the rollout of the pool main in a LoopbackCluster."""
    report = json.loads((await cluster.run("rollout", "status", "main", "-o", "json")).stdout)
    command = drift_command("canary", revision=report["pools"][0]["revision"])
    status = {
        "phase": "Succeeded",
        "finishedAt": rfc3339(cluster.clock.now().wall),
        "health": {"main": {"result": "NodeNotReady", "message": "the new node is not Ready"}},
    }
    ref = kinds.DISRUPTIONS.ref("canary")
    cluster.server.create(ref, {"metadata": {"name": "canary"}, "spec": command["spec"]})
    await cluster.api.patch(ref, {"status": status}, subresource="status")
