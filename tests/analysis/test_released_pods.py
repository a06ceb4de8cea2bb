"""``check`` and ``explain`` name a released pod that nothing manages."""

import pytest
from msgspec.structs import replace

from tests.support import builders
from tests.support.builders import IDENTITY, at, moment, node, owner, pod
from unmoor.analysis.check.adoption import HandoverFacts
from unmoor.analysis.check.runner import run_checks
from unmoor.analysis.explain.node import explain_node
from unmoor.analysis.explain.pod import explain_pod
from unmoor.model import names
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.workload import ReplicaSet, ReplicaSetStatus, WorkloadSpec
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.moment import rfc3339
from unmoor.model.state.snapshot import View

DRAINING = (
    builders.disruption("one", nodes=("a",), phase=DisruptionPhase.DELETING, phase_since=at(0)),
    node("a", is_cordoned=True, disruption="one", deleted_at=None),
)
CORDONED, IDLE = (node("a", is_cordoned=True),), (node("a"),)
LATE_S = 3600


def make_view(objects, releaser="command", *, is_replaced=True):
    deployment = owner("Deployment", "web")
    metadata = ObjectMeta(
        name="web", namespace="shop", uid="uid-ReplicaSet-web", owner_references=(deployment,)
    )
    status = ReplicaSetStatus(available_replicas=int(is_replaced))
    replica_set = ReplicaSet(metadata=metadata, spec=WorkloadSpec(replicas=1), status=status)
    old = pod(
        "old",
        on="a",
        owners=(replace(deployment, controller=None),),
        labels={names.SURGING: releaser},
        annotations={names.SURGE_SINCE: rfc3339(at(0))},
    )
    new = pod("new", on="b", is_ready=is_replaced)
    return View.from_objects(*objects, node("b"), replica_set, old, new, identity=IDENTITY), old


def check(view, after_s, has_controller):
    findings = run_checks(view, moment(after_s), facts=HandoverFacts(has_controller=has_controller))
    return [finding for finding in findings if finding.rule == "surge-abandoned"]


@pytest.mark.parametrize(
    ("objects", "releaser", "after_s", "has_controller", "why", "fix"),
    [
        (DRAINING, "command", 1, False, "no unmoor controller", "controller is running"),
        (DRAINING, "command", LATE_S, None, "timing.surgeTimeout", "controller is running"),
        (IDLE, "command", 1, True, "no longer being drained", "the pod's events"),
        (IDLE, "drain", 1, False, "no longer being drained", "unmoor drain a"),
        (CORDONED, "drain", LATE_S, None, "timing.surgeTimeout", "unmoor drain a"),
    ],
)
def test_check_names_the_pod_and_the_remedy(objects, releaser, after_s, has_controller, why, fix):
    [finding] = check(make_view(objects, releaser)[0], after_s, has_controller)

    assert (finding.object, why in finding.why, fix in finding.fix) == ("pod/shop/old", True, True)
    assert "`kubectl delete pod old -n shop`, since it is replaced" in finding.fix


@pytest.mark.parametrize(
    ("objects", "releaser", "has_controller"),
    [(DRAINING, "command", True), (DRAINING, "command", None), (CORDONED, "drain", False)],
)
def test_a_surge_that_is_under_way_is_no_finding(objects, releaser, has_controller):
    assert check(make_view(objects, releaser)[0], 1, has_controller) == []


@pytest.mark.parametrize(
    ("objects", "after_s", "is_replaced", "text"),
    [
        (DRAINING, 1, False, "keeps running until its replacement is ready"),
        (DRAINING, 1, True, "is replaced, and only its eviction remains"),
        (DRAINING, LATE_S, True, "since it is replaced"),
        (IDLE, 1, False, "once it is replaced"),
    ],
)
def test_explain_says_what_a_released_pod_waits_for(objects, after_s, is_replaced, text):
    view, old = make_view(objects, is_replaced=is_replaced)

    of_pod = explain_pod(view, moment(after_s), old)
    of_node = explain_node(view, moment(after_s), view.node("a"))

    assert (of_pod.outcome, text in str(of_pod.because)) == ("released", True)
    assert text in str(of_node.sections)
    assert "would be scheduled" not in str(of_pod)
