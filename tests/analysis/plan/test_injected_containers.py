"""A failure in an injected container proves nothing if a younger pod has passed that container."""

from datetime import datetime

import pytest

from tests.support.app.running_work import SPARE, after, explain, pool, removed
from tests.support.app.v1_dumps import member
from tests.support.app.workloads import owner, replica, unready
from unmoor.model.core.meta import Ref
from unmoor.sim import pod_behavior
from unmoor.sim.apiserver.json_patch import merge
from unmoor.sim.node.pod_start import STUCK

APP, MESH = {"name": "c", "image": "web:1"}, {"name": "mesh", "image": "mesh:1"}
CRASHING = {
    "restartCount": 33,
    "ready": False,
    "state": {"waiting": {"reason": "CrashLoopBackOff"}},
}
RUNNING = {"ready": True, "state": {"running": {}}}
UNREADY = RUNNING | {"ready": False}
DONE = {"state": {"terminated": {"exitCode": 0}}}
NOT_STARTED = {"ready": False, "state": {"waiting": {"reason": "PodInitializing"}}}


def with_mesh(body, mesh, app, *, is_sidecar=False, image="mesh:1"):
    container = MESH | {"image": image} | ({"restartPolicy": "Always"} if is_sidecar else {})
    status = {
        "phase": "Pending" if app is NOT_STARTED else "Running",
        "initContainerStatuses": [{"name": "mesh", **mesh}],
        "containerStatuses": [{"name": "c", **app}],
    }
    return merge(body, {"spec": {"initContainers": [container]}, "status": status})


def failing(mesh=CRASHING, app=NOT_STARTED, **more):
    return with_mesh(unready("web-1", "spare"), mesh, app, **more)


def passed(age_s=600, mesh=DONE, **more):
    return with_mesh(replica("api-0", "spare", age_s=age_s), mesh, RUNNING, **more)


def cluster(*pods, declared=()):
    template = {"spec": {"containers": [APP], "initContainers": [*declared]}}
    # The floor of eight replicas can spare one pod besides the failing one.
    others = (replica(f"web-{index}", "spare", resources={}) for index in range(2, 8))
    web = [owner("web", 8, template=template), replica("web-0", "a"), *others]
    return [pool(), *member("a"), *SPARE, *web, *pods]


SIDECAR = passed(mesh=RUNNING, is_sidecar=True)
CASES = {
    "a younger pod has passed": (cluster(failing(), passed()), True),
    "the init container hangs": (cluster(failing(UNREADY), passed()), True),
    "a sidecar crashes": (cluster(failing(app=RUNNING, is_sidecar=True), SIDECAR), True),
    "a sidecar is unready": (cluster(failing(UNREADY, RUNNING, is_sidecar=True), SIDECAR), True),
    "no pod has passed": (cluster(failing()), False),
    "an older pod has passed": (cluster(failing(), passed(age_s=7200)), False),
    "another image has passed": (cluster(failing(), passed(image="other:1")), False),
    "the template has the container": (cluster(failing(), passed(), declared=[MESH]), False),
    "the application crashes": (cluster(failing(DONE, CRASHING), passed()), False),
    "both crash": (cluster(failing(app=CRASHING, is_sidecar=True), SIDECAR), False),
}


@pytest.mark.parametrize("case", CASES)
def test_whether_the_node_of_a_sibling_is_removed(case):
    items, is_removed = CASES[case]

    assert (["a"] in removed(items)) is is_removed


def test_the_remedy_includes_deleting_the_failing_pod():
    assert "delete pod shop/web-1" in explain(cluster(failing()), "node/a")
    assert "delete pod" not in explain(cluster(failing(DONE, CRASHING)), "node/a")


@pytest.mark.parametrize(("others", "is_stuck"), [([passed()], False), ([], True)])
def test_a_replay_starts_the_new_pods_if_a_younger_pod_has_passed(others, is_stuck):
    objects = {
        Ref(kind=body["kind"], name=meta["name"], namespace=meta.get("namespace", "")): body
        for body in cluster(failing(), *others)
        if (meta := body["metadata"])
    }

    pod_behavior.annotate(objects, datetime.fromisoformat(after()))

    web = objects[Ref(kind="ReplicaSet", name="web", namespace="shop")]
    assert (STUCK in web["metadata"].get("annotations", {})) is is_stuck
