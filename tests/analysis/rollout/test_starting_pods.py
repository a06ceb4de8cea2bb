"""A moved pod that is still starting does not make a rollout look as if it failed."""

import pytest

from tests.support.app.kubectl_dumps import load_snapshot
from tests.support.app.rollouts import busy_node, drift_command, node_class, rolled_pool
from tests.support.app.workloads import owner, replica, unready
from unmoor.analysis.diagnosis.failure import find_failure
from unmoor.app.rollout import StatusRequest, read_status
from unmoor.sim.apiserver.json_patch import merge


@pytest.mark.parametrize(
    ("usual_s", "age_s", "is_failing"), [(0, 4, False), (5, 40, False), (5, 400, True)]
)
def test_a_pod_may_start_more_slowly_on_a_new_node(usual_s, age_s, is_failing):
    node, claim, _ = busy_node("new")
    pod = unready("web-1", "new", age_s=age_s)
    items = [rolled_pool(), node_class(), node, claim, *busy_node("old", "Drifted")[:2]]
    items += [owner("web", 2), replica("web-0", "old", start_s=usual_s), pod]
    [pool] = read_status(load_snapshot(*items), StatusRequest(["main"], "")).pools
    moved = {"kind": "ReplicaSet", "name": "web", "uid": "ReplicaSet-web", "ready": 2}
    spec = {
        "moved": [moved | {"namespace": "shop"}],
        "replacements": [{"name": claim["metadata"]["name"], "provisioner": "main"}],
    }
    command = drift_command("c", "old", revision=pool.revision, phase="Deleting")
    snapshot = load_snapshot(*items, merge(command, {"spec": spec}))

    failure = find_failure(snapshot.store, snapshot.moment, snapshot.store.node_pool("main"))

    assert (failure is not None) is is_failing
