"""Serves a generated cluster for the interruption benchmark until standard input ends.

python -m tests.bench.interrupted_cluster flood|warnings NODES PODS
"""

import asyncio
import gc
import json
import sys

from tests.bench.converging import mix_of
from tests.bench.embedded import wall
from tests.bench.living import instance_of
from unmoor.app import loading
from unmoor.cloud.catalogue import ec2_types
from unmoor.model import kinds, names
from unmoor.sim import manifests
from unmoor.sim.apiserver import ROOMY, Server
from unmoor.sim.clusters import generator
from unmoor.sim.clusters.mix import Mix
from unmoor.sim.http import HttpFace

SPARE = "spare"
"""The Provisioner of the replacements. It is tainted, so that it launches nothing else."""
WARNED = 6


def _needs_a_new_node(index, node):
    """A pod on ``node`` that fits no existing node, nor the replacement of another such pod."""
    spec = manifests.pod_spec(nodeName=node, nodeSelector={names.PROVISIONER_NAME: SPARE})
    spec["tolerations"] = [{"key": SPARE, "operator": "Exists"}]
    spec["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 18080}]
    name = f"warned-{index}"
    owner = {"apiVersion": "v1", "kind": "Custom", "name": name, "uid": name, "controller": True}
    return manifests.pod(name, "default", spec, ownerReferences=[owner])


async def serve(scenario, nodes, pods):
    gc.disable()
    # In the flood every node is ours. The other cluster is that of the consolidation benchmark.
    mix = mix_of(nodes, pods) if scenario == "flood" else Mix(seed=1, nodes=nodes, pods=pods)
    objects = [*generator.generate(mix, ec2_types())]
    managed = {
        body["status"]["nodeName"]
        for ref, body in objects
        if ref.kind == kinds.MACHINES.kind
        and body["status"].get("nodeName")
        and body["metadata"].get("annotations", {}).get(names.MANAGED_BY) == mix.cluster
    }
    bodies = [body for ref, body in objects if ref.kind == kinds.NODES.kind and ref.name in managed]
    instances = [body["metadata"]["name"] for body in bodies]
    objects += [instance_of(body, mix.cluster) for body in bodies]
    objects.append(manifests.provisioner(SPARE, taints=[{"key": SPARE, "effect": "NoSchedule"}]))
    objects += [_needs_a_new_node(index, node) for index, node in enumerate(instances[:WARNED])]
    server = Server(wall, seed=1, manners=ROOMY)
    await loading.load(server, objects, cluster=mix.cluster)
    del objects, bodies
    gc.freeze()
    gc.enable()
    async with HttpFace(server) as face:
        access = {"url": face.url, "token": face.token, "authority": face.ca_pem}
        print(json.dumps(access | {"cluster": mix.cluster, "instances": instances}), flush=True)
        await asyncio.get_running_loop().run_in_executor(None, sys.stdin.read)


if __name__ == "__main__":
    asyncio.run(serve(sys.argv[1], *map(int, sys.argv[2:])))
