"""Tests that evicted pods are simulated as their owners would recreate them."""

import json

import msgspec
import pytest
from click.testing import CliRunner

from tests.support import builders
from tests.support.policy.priced_cluster import (
    consolidate,
    disrupted_nodes,
    get_verdict,
    make_context,
    node,
    replacement_types,
)
from tests.support.pool_kinds import PROVISIONER_ONLY
from unmoor.analysis.plan.build import build_plan
from unmoor.app.cli import main
from unmoor.drain.recovery import workload_recovery
from unmoor.engine.pods.pod_info import build_pod_info
from unmoor.engine.pods.replacement import are_templates_unchanged, predict_replacement
from unmoor.model import kinds, names
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import DisruptedNode
from unmoor.model.state.snapshot import View
from unmoor.policy.context import unsimulated
from unmoor.policy.jobs import job_failure
from unmoor.reports.render.plan_text import moved_pods_by_node
from unmoor.snapshot.loader import from_files

KRUISE = "apps.kruise.io/v1beta1"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


def sized(**cpu_by_container):
    requests = {name: {"requests": {"cpu": cpu}} for name, cpu in cpu_by_container.items()}
    return {"containers": [{"name": n, "resources": r} for n, r in requests.items()]}


def owner_body(template, kind="ReplicaSet", status=None, **spec):
    return {
        "apiVersion": kinds.KINDS[kind].api_version,
        "kind": kind,
        "metadata": {"name": "web", "namespace": "shop", "uid": f"uid-{kind}-web"},
        "spec": {"template": {"spec": template}, **spec},
        "status": status or {},
    }


def owner(template, kind="ReplicaSet", status=None, **spec):
    return msgspec.convert(owner_body(template, kind, status, **spec), kinds.KINDS[kind].type)


def owned(spec, kind="ReplicaSet", name="web-1", api_version="", on="a", **metadata):
    ref = msgspec.structs.replace(builders.owner(kind, "web"), api_version=api_version)
    base = builders.pod(name, owners=(ref,), **metadata)
    return msgspec.structs.replace(
        base, spec=msgspec.convert({"nodeName": on, **spec}, type(base.spec))
    )


def predict(running, *objects):
    view = View.from_objects(running, *objects)
    replacement = predict_replacement(view, running)
    assert predict_replacement(view, replacement) is replacement
    return build_pod_info(running, view)


@pytest.mark.parametrize(
    ("running", "template", "millicores"),
    [
        (sized(c="500m"), sized(c="6"), 6000),
        (sized(c="6"), sized(c="500m"), 6000),
        (sized(c="500m", proxy="100m"), sized(c="6"), 6100),
        (sized(c="1"), sized(c="1", added="2"), 3000),
        (sized(old="1"), sized(new="2"), 2000),
        (sized(c="1") | {"overhead": {"cpu": "250m"}}, sized(c="2"), 2250),
        (sized(c="1"), {"containers": [{"name": "c", "resources": {"limits": {"cpu": 3}}}]}, 3000),
        (sized(c="1"), sized(c="1") | {"initContainers": sized(i="4")["containers"]}, 4000),
        (sized(c="1"), sized(c="1") | {"resources": {"requests": {"cpu": "5"}}}, 5000),
        (sized(c="1") | {"resources": {"requests": {"cpu": "2"}}}, sized(c="3"), 3000),
    ],
)
def test_replacement_has_the_larger_requests(running, template, millicores):
    assert predict(owned(running), owner(template)).requests["cpu"] == millicores


REVISION = {names.POD_TEMPLATE_HASH: "1"}
VPA = {names.VPA_UPDATES: "Pod resources updated by web: container 0: cpu request"}


@pytest.mark.parametrize(
    ("generation", "labels", "annotations", "millicores"),
    [
        (0, {}, VPA, 250),
        (2, REVISION, VPA, 250),
        (1, REVISION, {}, 250),
        (2, REVISION, {}, 2000),
        (0, REVISION, {}, 2000),
        (1, {}, {}, 2000),
    ],
    ids=["vpa", "vpa and in place", "webhook", "in place", "no generation", "other template"],
)
def test_only_a_request_that_admission_lowered_is_kept(generation, labels, annotations, millicores):
    running = owned(sized(c="250m"), labels=labels, annotations=annotations)
    running = builders.replace_fields(running, metadata__generation=generation)
    replica_set = builders.replace_fields(owner(sized(c="2")), metadata__labels=REVISION)

    assert predict(running, replica_set).requests["cpu"] == millicores


def test_a_container_that_is_new_in_the_template_counts_beside_those_that_a_vpa_sized():
    running = owned(sized(c="250m", proxy="100m"), annotations=VPA)

    assert predict(running, owner(sized(c="2", added="1"))).requests["cpu"] == 1350


def test_pod_is_used_without_its_own_template():
    large, small = owner(sized(c="6")), sized(c="1")
    recreated = builders.replace_fields(large, metadata__uid="other")

    for running, objects in [
        (owned(small), ()),
        (owned(small), (recreated,)),
        (owned(small, on=""), (large,)),
        (owned(small, api_version=KRUISE), (large,)),
    ]:
        assert predict(running, *objects).pod is running


@pytest.mark.parametrize(
    ("name", "start", "current", "millicores"),
    [
        ("web-1", 0, "old", 1000),
        ("web-2", 0, "old", 6000),
        ("web-2", 1, "old", 1000),
        ("web-1", 0, "new", 6000),
    ],
)
def test_partition_keeps_the_old_revision(name, start, current, millicores):
    stateful_set = owner(
        sized(c="6"),
        "StatefulSet",
        {"currentRevision": current, "updateRevision": "new"},
        updateStrategy={"rollingUpdate": {"partition": 2}},
        ordinals={"start": start},
    )
    info = predict(owned(sized(c="1"), "StatefulSet", name), stateful_set)
    assert info.requests["cpu"] == millicores


def requiring(**labels):
    expressions = [{"key": k, "operator": "In", "values": [v]} for k, v in labels.items()]
    terms = {"nodeSelectorTerms": [{"matchExpressions": expressions}]}
    return {"affinity": {"nodeAffinity": {REQUIRED: terms}}}


@pytest.mark.parametrize(
    ("revision", "value", "tolerated"),
    [("old", "new", [names.NOT_READY]), ("new", "old", ["removed", names.NOT_READY])],
)
def test_changed_template_wins_and_admitted_constraints_stay(revision, value, tolerated):
    running = requiring(disk="old", tenant="t") | {
        "nodeSelector": {"pool": "old", "runtime": "kata"},
        "tolerations": [{"key": "removed"}, {"key": names.NOT_READY}],
    }
    template = requiring(disk="new") | {
        "nodeSelector": {"pool": "new"},
        "topologySpreadConstraints": [{"topologyKey": names.ZONE}],
    }
    template["affinity"]["podAntiAffinity"] = {REQUIRED: [{"topologyKey": names.HOSTNAME}]}

    info = predict(
        owned(running, "StatefulSet", labels={"controller-revision-hash": revision}),
        owner(template, "StatefulSet", {"updateRevision": "new"}),
    )

    [required] = info.alternatives
    assert required.labels() == {"pool": value, "disk": value, "runtime": "kata", "tenant": "t"}
    assert [toleration.key for toleration in info.tolerations] == tolerated
    assert (len(info.spreads), len(info.pod_anti_affinity)) == (1, 1)


def test_replacement_node_claim_is_sized_for_the_template():
    objects = (node("a"), owned(sized(c="500m")))

    assert replacement_types(consolidate(*objects)) == [("small", "medium")]
    assert replacement_types(consolidate(*objects, owner(sized(c="3")))) == [("medium",)]


def test_resource_that_only_the_template_requests_keeps_the_node():
    template = {"containers": [{"name": "c", "resources": {"limits": {"example.com/fpga": 1}}}]}
    assert disrupted_nodes(consolidate(node("a"), owned(sized(c="1")), owner(template))) == []


def test_node_name_in_the_template_keeps_the_node():
    proposal = consolidate(node("a"), owned(sized(c="1")), owner({"nodeName": "a"}))

    assert disrupted_nodes(proposal) == []
    assert "binds every replacement pod to node a" in get_verdict(proposal, "a").message


def test_only_a_changed_template_invalidates_cached_results():
    def view(cpu, ready):
        replica_set = owner(sized(c=cpu), status={"readyReplicas": ready})
        return make_context(node("a"), owned(sized(c="1")), replica_set).view

    assert are_templates_unchanged(view("1", 0), view("1", 1))
    assert not are_templates_unchanged(view("1", 0), view("2", 0))


def policy(*rules):
    return {"podFailurePolicy": {"rules": list(rules)}}


def on_disruption(action):
    return {"action": action, "onPodConditions": [{"type": "DisruptionTarget"}]}


def on_exit(action, operator, *codes):
    return {"action": action, "onExitCodes": {"operator": operator, "values": list(codes)}}


@pytest.mark.parametrize(
    ("spec", "failed", "cause"),
    [
        ({"backoffLimit": 0}, 0, "backoffLimit of 0"),
        ({}, 5, ""),
        ({}, 6, "backoffLimit of 6"),
        ({"backoffLimit": 0, **policy(on_disruption("Ignore"))}, 0, ""),
        ({"backoffLimit": 0, **policy(on_exit("Ignore", "In", 143))}, 0, "backoffLimit"),
        (policy(on_exit("FailJob", "In", 42)), 0, ""),
        (policy(on_exit("FailJob", "NotIn", 42), on_disruption("Ignore")), 0, "FailJob"),
        (policy(on_disruption("Ignore"), on_exit("FailJob", "NotIn", 42)), 0, ""),
        ({"backoffLimitPerIndex": 1}, 9, "backoffLimitPerIndex of 1"),
        ({"backoffLimitPerIndex": 2}, 9, ""),
        ({"backoffLimitPerIndex": 2, **policy(on_disruption("FailIndex"))}, 0, "FailIndex"),
    ],
)
def test_eviction_that_fails_a_job(spec, failed, cause):
    running = owned({}, "Job", annotations={names.JOB_INDEX_FAILURES: "1"})
    view = View.from_objects(running, owner({}, "Job", {"failed": failed}, **spec))

    message = job_failure.describe_job_failure(view, running)

    assert cause in message
    assert bool(message) == bool(cause)


@PROVISIONER_ONLY  # A NodePool waits for the Job instead.
@pytest.mark.parametrize(("limit", "risks"), [(1, 2), (2, 0)])
def test_plan_counts_the_evictions_of_a_job_together(limit, risks):
    pods = [owned(sized(c="100m"), "Job", f"web-{i}") for i in range(2)]
    ctx = make_context(node("a"), *pods, owner({}, "Job", backoffLimit=limit))

    [command] = build_plan(ctx.view, ctx.moment).commands

    assert [risk.kind for risk in command.risks].count("job-fails") == risks


def plan_move(template, running=None, **options):
    pod = owned(sized(c="100m") | (running or {}))
    ctx = make_context(node("a"), pod, owner(template), **options)
    return build_plan(ctx.view, ctx.moment)


@pytest.mark.parametrize(
    ("template", "cause"),
    [
        ({"schedulingGates": [{"name": "queue"}]}, "template has this gate"),
        ({"resourceClaims": [{"name": "gpu"}]}, "its devices are unknown"),
    ],
)
def test_template_that_cannot_be_simulated_keeps_the_node(template, cause):
    plan = plan_move(template)

    assert plan.commands == ()
    assert any(cause in reason.message for reason in plan.nodes[0].skip_reasons)


@pytest.mark.parametrize(
    ("running", "template", "listed", "stays"),
    [
        ("volcano", "default-scheduler", (), True),
        ("default-scheduler", "volcano", ("yunikorn",), True),
        ("volcano", "volcano", ("volcano",), False),
        ("volcano", "volcano", ("*",), False),
        ("default-scheduler", "", (), False),
    ],
)
def test_other_scheduler_keeps_the_node(running, template, listed, stays):
    settings = Settings(equivalent_schedulers=listed)
    plan = plan_move({"schedulerName": template}, {"schedulerName": running}, settings=settings)

    cause = 'pod shop/web-1 has spec.schedulerName "volcano"'
    assert any(cause in reason.message for reason in plan.nodes[0].skip_reasons) is stays
    assert len(plan.commands) == (0 if stays else 1)
    assert (unsimulated.SETTING in [blocker.name for blocker in plan.blockers]) is stays


def test_ephemeral_volume_needs_storage_that_is_not_simulated():
    volumes = [{"name": "scratch", "ephemeral": {}}, {"name": "tmp", "emptyDir": {}}]

    assert "volume scratch is" in unsimulated.describe_new_volumes(
        View(), owned({"volumes": volumes})
    )
    assert not unsimulated.describe_new_volumes(View(), owned({"volumes": volumes[1:]}))


def test_moved_pod_is_drawn_at_the_size_of_its_replacement():
    plan = plan_move(sized(c="700m"))

    assert [pod.cpu for node in plan.nodes for pod in node.pods] == [100]
    assert [pod.cpu for pods in moved_pods_by_node(plan).values() for pod in pods] == [700]


def test_custom_stateful_set_is_not_recovered_before_its_pod_is_ready():
    running = owned({}, "StatefulSet", api_version=KRUISE)
    nodes = [DisruptedNode(name="a", uid="a")]
    moved = workload_recovery.record_baseline(View.from_objects(running), nodes, builders.moment())

    assert [owner.kind for owner in moved] == ["StatefulSet.apps.kruise.io"]
    assert workload_recovery.find_unrecovered(View.from_objects(), moved)
    assert not workload_recovery.find_unrecovered(View.from_objects(running), moved)


def test_custom_daemon_set_pod_stays_only_if_it_is_tied_to_its_node():
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]}
    tied = {"affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [term]}}}}

    assert owned(tied, "DaemonSet", api_version=KRUISE).is_daemon
    assert not owned({}, "DaemonSet", api_version=KRUISE).is_daemon


@pytest.mark.parametrize("flags", [[], ["--anonymize"]])
def test_dump_keeps_what_the_predictions_need(tmp_path, flags):
    strategy = {"rollingUpdate": {"partition": 1}}
    pods = [owned(sized(c="1", d="1"), "StatefulSet", f"web-{i}") for i in range(2)]
    pods += [owned({}, "Job", "run", annotations={names.JOB_INDEX_FAILURES: "1"})]
    items = [
        *({"apiVersion": "v1", "kind": "Pod", **msgspec.to_builtins(p)} for p in pods),
        owner_body(sized(c="6", d="1"), "StatefulSet", updateStrategy=strategy),
        owner_body({}, "Job", backoffLimitPerIndex=1, **policy(on_exit("Ignore", "In", 1))),
    ]
    source, target = tmp_path / "in.json", tmp_path / "out.json"
    source.write_text(json.dumps({"kind": "List", "items": items}))

    result = CliRunner().invoke(main, ["dump", "--from", str(source), *flags, str(target)])

    assert result.exit_code == 0, result.output
    view = from_files([target]).store
    job, *replicas = view.sorted(kinds.PODS)
    assert "backoffLimitPerIndex of 1" in job_failure.describe_job_failure(view, job)
    assert [build_pod_info(p, view).requests["cpu"] for p in replicas] == [2000, 7000]
