"""What examples/prestop-sleep.yaml does to pods on a real API server."""

import pytest

from tests.support.controlplane import ControlPlane
from tests.support.e2e.apps import prestop
from tests.support.e2e.apps.prestop import CONTAINER

SLEEP = {"preStop": {"sleep": {"seconds": 15}}}
OWN_HOOK = {"preStop": {"exec": {"command": ["/stop"]}}}
POST_START = {"postStart": {"exec": {"command": ["/start"]}}}


@pytest.fixture(scope="module")
def plane():
    with ControlPlane(components=["kube-controller-manager"]) as started:
        started.wait_for_service_account()
        prestop.install(started)
        yield started


def with_hooks(*hooks):
    containers = [CONTAINER | {"name": f"c{i}", "lifecycle": hook} for i, hook in enumerate(hooks)]
    return {"containers": containers}


CASES = {
    "no hook": ({}, [SLEEP], 45),
    "its own hook": (with_hooks(OWN_HOOK), [OWN_HOOK], 30),
    "several containers": (
        with_hooks(None, OWN_HOOK, POST_START),
        [SLEEP, OWN_HOOK, POST_START | SLEEP],
        45,
    ),
    "a grace period below the sleep": ({"terminationGracePeriodSeconds": 5}, [SLEEP], 20),
    "no grace period": ({"terminationGracePeriodSeconds": 0}, [None], 0),
    "a job": ({"restartPolicy": "OnFailure"}, [None], 30),
    "a namespace without the label": ({"namespace": "default"}, [None], 30),
}


@pytest.mark.parametrize(("pod", "hooks", "grace_s"), CASES.values(), ids=CASES)
def test_hooks_and_grace_period(plane, pod, hooks, grace_s):
    spec = prestop.admit(plane, **pod)

    assert [container.get("lifecycle") for container in spec["containers"]] == hooks
    assert spec["terminationGracePeriodSeconds"] == grace_s
