"""A node waits for all the work that can finish, and for no other."""

import json

import pytest

from tests.support.app.kubectl_dumps import NOW, obj, pod
from tests.support.app.running_work import (
    SPARE,
    after,
    commands,
    drift_pool,
    explain,
    job,
    pool,
    removed,
    risks,
    settings,
    step,
    waiting,
)
from tests.support.app.v1_dumps import member, run
from unmoor.model import names
from unmoor.sim.apiserver.json_patch import merge

RUNNING = {"running": {}}
OLD = after(days=-4)


def waits(reason):
    return {"waiting": {"reason": reason}}


def exited(code=0, at=OLD):
    return {"terminated": {"exitCode": code, "finishedAt": at}}


def job_in(phase, states, init=None, *, since=OLD, policy="Never", **spec):
    """Return a Job and its pod on node "a". ``states`` and ``init`` are by container name."""
    owner, work = job("a", **spec)
    init, restarts = init or {}, 90 if policy == "OnFailure" else 0
    work["spec"]["containers"] += [{"name": name} for name in states if name != "c"]
    work["spec"]["restartPolicy"] = policy
    work["spec"]["initContainers"] = [
        {"name": name, "restartPolicy": "Always" if name == "native" else None} for name in init
    ]
    work["status"] = {"phase": phase, "startTime": since}
    for field, found in (("containerStatuses", states), ("initContainerStatuses", init)):
        work["status"][field] = [
            {"name": name, "state": state, "restartCount": restarts}
            for name, state in found.items()
        ]
    return [owner, work]


STARTING = {"c": waits("PodInitializing")}
ONLY_C = {"template": {"spec": {"containers": [{"name": "c"}]}}}
NO_WORK = {
    "no status": ("Pending", {}),
    "image": ("Pending", {"c": waits("ImagePullBackOff")}),
    "volume": ("Pending", {"c": waits("ContainerCreating")}),
    "secret after init": ("Pending", {"c": waits("CreateContainerConfigError")}, {"i": exited()}),
    "init image": ("Pending", STARTING, {"i": waits("ErrImagePull")}),
    "only a native sidecar": ("Pending", {"c": waits("ErrImagePull")}, {"native": RUNNING}),
    "only a proxy": ("Pending", {"c": waits("ErrImagePull"), "istio-proxy": RUNNING}),
    "finished behind a proxy": ("Running", {"c": exited(), "istio-proxy": RUNNING}),
    "failed behind a proxy": ("Running", {"c": exited(1), "linkerd-proxy": RUNNING}),
}


@pytest.mark.parametrize(
    "work",
    [
        *(pytest.param(job_in(*args), id=name) for name, args in NO_WORK.items()),
        job_in("Pending", STARTING, {"i": RUNNING}, policy="OnFailure"),
        job_in("Pending", STARTING, {"i": exited(1, NOW)}, policy="OnFailure"),
        job_in("Running", {"c": exited(), "injected": RUNNING}, **ONLY_C),
    ],
)
def test_a_pod_without_work_neither_keeps_its_node_nor_costs_anything(work):
    owner, own = work
    owner = merge(owner, {"spec": {"backoffLimit": 0}})

    assert removed([pool(), *member("a"), owner, own, *SPARE]) == [["a"]]


@pytest.mark.parametrize(
    "work",
    [
        job_in("Pending", {"c": waits("ContainerCreating")}, since=NOW),
        job_in("Pending", STARTING, {"i": RUNNING}),
        job_in("Pending", {"c": waits("ContainerCreating")}, {"i": exited(at=NOW)}),
        job_in("Running", {"c": RUNNING, "istio-proxy": exited()}),
        job_in("Running", {"c": exited(), "next-step": RUNNING}),
        job_in("Running", {"c": exited(at=NOW), "istio-proxy": RUNNING}),
        job_in("Running", {"c": exited(1), "istio-proxy": RUNNING}, policy="OnFailure"),
    ],
)
def test_a_pod_that_is_starting_working_or_stopping_keeps_its_node(work):
    owner, own = work
    items = [
        drift_pool(),
        *member("a", "Drifted"),
        merge(owner, {"spec": {"backoffLimit": 0}}),
        own,
    ]

    assert removed(items, "--wait=1m") == []


@pytest.mark.parametrize("kind", ["Job", "Workflow"])
@pytest.mark.parametrize(("state", "is_kept"), [(exited(), False), (RUNNING, True)])
def test_check_and_explain_agree_on_a_pod_whose_sidecar_runs(kind, state, is_kept):
    owner, own = job_in("Running", {"c": state, "istio-proxy": RUNNING}, backoffLimit=0)
    if kind == "Workflow":
        own["metadata"] = step("w", "a")["metadata"]
    items = [pool(), *member("a"), owner, own]

    assert ("[eviction-" in run(items, "check")) is is_kept
    assert ("[running work]" in run(items, "explain", "node/a")) is is_kept


@pytest.mark.parametrize("value", ["true", "false"])
def test_check_promises_a_wait_only_for_work_that_has_not_opted_out(value):
    work = step("w", "a", annotations={names.WORKLOAD_PROTECTION: value})

    findings = json.loads(run([pool(), *member("a"), work], "check", "-ojson"))["findings"]

    [impact] = (found["cost"] for found in findings if found["rule"] == "eviction-loses-work")
    assert ("consolidation keeps them" in impact) is (value == "true")


@pytest.mark.parametrize(
    ("state", "nodes"), [(waits("CrashLoopBackOff"), [["a"]]), (exited(1), [["a"]]), (RUNNING, [])]
)
def test_a_pod_that_waits_for_its_restart_has_no_work_to_lose(state, nodes):
    work = job_in("Running", {"c": state}, policy="OnFailure", backoffLimit=1000)

    assert removed([pool(), *member("a"), *work, *SPARE]) == nodes


@pytest.mark.parametrize(
    ("phase", "main", "nodes"),
    [("Pending", waits("ImagePullBackOff"), [["a"]]), ("Running", exited(), [])],
)
def test_the_executor_of_argo_workflows_works_only_once_its_step_has_started(phase, main, nodes):
    _, own = job_in(phase, {"c": main, "wait": RUNNING}, {"init": exited()})
    own["metadata"]["ownerReferences"][0].update(apiVersion="argoproj.io/v1alpha1", kind="Workflow")

    assert removed([pool(), *member("a"), own, *SPARE]) == nodes


def test_an_init_container_still_works_after_a_restart():
    owner, own = job_in("Pending", STARTING, {"i": RUNNING}, policy="OnFailure")
    own["status"]["initContainerStatuses"][0]["restartCount"] = 1

    assert removed([pool(), *member("a"), owner, own, *SPARE]) == []


def test_a_plan_reports_no_lost_work_for_a_pod_that_never_started():
    (command,) = commands([pool(), *member("a"), *job_in(*NO_WORK["image"]), *SPARE])

    assert "work-lost" not in risks(command)


@pytest.mark.parametrize(
    ("status", "since", "is_removed"),
    [("Unknown", OLD, True), ("False", OLD, True), ("Unknown", NOW, False)],
)
@pytest.mark.parametrize(
    "due",
    [
        member("a", "Drifted"),
        member("a", annotations={names.REPLACE: "true"}),
        member("a", expireAfter="1s"),
    ],
    ids=["drift", "repair", "expiration"],
)
def test_no_method_waits_for_a_pod_on_a_node_that_is_down(due, status, since, is_removed):
    ready = {"type": "Ready", "status": status, "lastTransitionTime": since}
    down = merge(due[0], {"status": {"conditions": [ready]}})
    others = [item for name in "bcdef" for item in member(name)]
    items = [drift_pool(), down, due[1], *others, *job("a", backoffLimit=0)]

    assert (["a"] in removed(items, "--wait=1m", "--mode=standalone")) == is_removed


def native_group(version, count, mode):
    policy = {"gang": {"minCount": count}}
    return group(f"scheduling.k8s.io/{version}", schedulingPolicy=policy, disruptionMode=mode)


def group(api_version, **spec):
    meta = {"name": "g", "namespace": "shop"}
    return {"apiVersion": api_version, "kind": "PodGroup", "metadata": meta, "spec": spec}


VOLCANO = {"metadata": {"annotations": {names.VOLCANO_GROUP: "g"}}}
COSCHEDULING = {"metadata": {"labels": {names.COSCHEDULING_GROUP: "g"}}}
NATIVE = {"spec": {"schedulingGroup": {"podGroupName": "g"}}}


@pytest.mark.parametrize(
    ("mark", "pod_group", "is_gang"),
    [
        (VOLCANO, group("scheduling.volcano.sh/v1beta1", minMember=1), False),
        (VOLCANO, group("scheduling.volcano.sh/v1beta1", minMember=2), True),
        (COSCHEDULING, group("scheduling.x-k8s.io/v1alpha1", minMember=1), False),
        (COSCHEDULING, group("scheduling.volcano.sh/v1beta1", minMember=1), True),
        (NATIVE, group("scheduling.k8s.io/v1alpha2", schedulingPolicy={"basic": {}}), False),
        (
            NATIVE,
            group("scheduling.k8s.io/v1alpha2", schedulingPolicy={"gang": {"minCount": 1}}),
            False,
        ),
        (
            NATIVE,
            group("scheduling.k8s.io/v1alpha2", schedulingPolicy={"gang": {"minCount": 2}}),
            True,
        ),
        (NATIVE, native_group("v1beta1", 2, {"single": {}}), True),
        (NATIVE, native_group("v1beta1", 1, {"single": {}}), False),
        (NATIVE, native_group("v1beta1", 1, {"all": {}}), True),
        (NATIVE, native_group("v1alpha2", 1, "Pod"), False),
        (NATIVE, native_group("v1alpha2", 1, "PodGroup"), True),
    ],
)
def test_a_group_that_needs_one_pod_is_no_gang_even_in_an_anonymized_dump(mark, pod_group, is_gang):
    pods = [merge(pod(f"g-{name}", name), mark) for name in "ab"]
    dump = run([pool(), *member("a"), *member("b"), *pods, pod_group], "dump", "--anonymize")

    assert (removed(dump) == []) == is_gang


@pytest.mark.parametrize(("size", "is_gang"), [(None, False), ("2", True)])
def test_the_automatic_group_of_volcano_is_recognized_without_its_object(size, is_gang):
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "ReplicaSet-r"}
    marks = {names.VOLCANO_GROUP: "podgroup-ReplicaSet-r", names.VOLCANO_MIN_MEMBER: size}
    meta = {"ownerReferences": [owner | {"controller": True}], "annotations": marks}
    pods = [merge(pod(f"r-{name}", name), {"metadata": meta}) for name in "ab"]
    items = [pool(), *member("a"), *member("b"), obj("ReplicaSet", "r", spec={"replicas": 2})]

    assert (removed([*items, *pods]) == []) == is_gang


IGNORE = {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]}


@pytest.mark.parametrize(
    ("spec", "status", "cause"),
    [
        ({"parallelism": 2}, {"succeeded": 1}, "does not run an evicted pod again"),
        ({"parallelism": 2, "podFailurePolicy": IGNORE}, {"succeeded": 1}, "does not run"),
        ({"parallelism": 2}, {}, ""),
        ({"completions": 2}, {"succeeded": 1}, ""),
        ({"activeDeadlineSeconds": 75}, {}, f"activeDeadlineSeconds end at {after(seconds=45)}"),
        ({"activeDeadlineSeconds": 75, "podFailurePolicy": IGNORE}, {}, "may fail Job"),
        ({"activeDeadlineSeconds": 86400}, {}, ""),
        ({"activeDeadlineSeconds": 10}, {}, ""),
    ],
)
def test_a_job_that_could_not_repeat_its_pod_keeps_the_node(spec, status, cause):
    started = {"startTime": after(seconds=-30)}
    owner, work = job("a", **spec)
    items = [drift_pool(), *member("a", "Drifted"), owner | {"status": started | status}]
    items.append(merge(work, {"status": started}))

    assert removed(items, "--wait=1s") == ([] if cause else [["a"]])
    if cause:
        (command,) = commands([*items, settings(runningJobs="evict")])
        assert cause in risks(command)["job-fails"]


def test_a_worker_that_the_status_does_not_count_yet_has_ended_the_queue():
    owner, work, done = job("a", "a", parallelism=2)
    items = [owner, work, merge(done, {"status": {"phase": "Succeeded"}})]

    assert removed([drift_pool(), *member("a", "Drifted"), *items]) == []


def test_explain_says_that_a_waiting_node_lets_in_a_pod_that_needs_it():
    unschedulable = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
    task = step("task", "", nodeSelector={names.HOSTNAME: "a"})
    task["status"] = {"phase": "Pending", "conditions": [unschedulable]}
    items = [drift_pool(), *waiting(member("a", "Drifted"), minutes=-5), step("s", "a"), task]

    assert "it can run only on node a" in explain(items, "pod/shop/task")
    assert (
        json.loads(run(items, "explain", "pod/shop/task", "-o", "json"))["outcome"] == "placeable"
    )
