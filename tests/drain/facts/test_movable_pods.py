"""The volumes that keep a pod from making room, in a cluster and in its dumps."""

import json
from pathlib import Path

import pytest

from tests.support.app.kubectl_dumps import pod
from tests.support.app.rollouts import busy_node, node_class, rolled_pool
from tests.support.app.v1_dumps import run
from unmoor.drain.facts.movable_pods import find_obstacle
from unmoor.model.kinds import PODS
from unmoor.sim.apiserver.json_patch import merge
from unmoor.snapshot.loader import SnapshotOptions, from_files

API = json.loads((Path(__file__).parents[2] / "model/data/openapi-fields.json").read_text())
SOURCES = sorted(API["schemas"]["io.k8s.api.core.v1.Volume"].keys() - {"name"})
OWNER = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "w", "uid": "w", "controller": True}


@pytest.mark.parametrize("flags", [[], ["--anonymize"]], ids=["plain", "anonymized"])
def test_only_volumes_of_api_objects_let_a_pod_make_room(flags, tmp_path):
    items = [rolled_pool(), node_class(), *busy_node("a")[:2]]
    for index, source in enumerate(SOURCES):
        # The priority identifies the pod in an anonymized dump.
        spec = {"priority": index, "volumes": [{"name": "v", source: {"server": "files.corp"}}]}
        items.append(
            merge(
                pod(f"web-{index}", "a"), {"metadata": {"ownerReferences": [OWNER]}, "spec": spec}
            )
        )
    original, dump = tmp_path / "original.json", tmp_path / "dump.json"
    original.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))

    run(items, "dump", str(dump), *flags)

    assert "files.corp" not in dump.read_text()
    for path in (original, dump):
        snapshot = from_files([path], SnapshotOptions())
        kept = {
            SOURCES[found.spec.priority]
            for found in snapshot.store.sorted(PODS)
            if find_obstacle(snapshot.store, found, snapshot.moment) == "it has a volume"
        }
        assert set(SOURCES) - kept == {"configMap", "secret", "projected", "downwardAPI"}
