"""Tests which nodes stay for a workload that lacks replicas, or for another scheduler."""

import pytest

from tests.support import builders
from tests.support.builders import (
    IDENTITY,
    at,
    disruption,
    moment,
    node,
    node_claim,
    node_pool,
    pod,
)
from tests.support.lifecycle.workload_recovery import web
from tests.support.policy.tables import edit, pending, replica, unready
from unmoor.analysis.explain.pod import explain_pod
from unmoor.lifecycle.disruption.cleanup import find_prunable
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import ObjectMeta, OwnerReference
from unmoor.model.core.workload import Job, JobSpec, JobStatus
from unmoor.model.disruption import (
    ActualCosts,
    DisruptionPhase,
    Health,
    HealthResult,
    MovedOwner,
    ReplacementSpec,
    Stall,
    StallReason,
)
from unmoor.model.kinds import KIND_BY_TYPE, KINDS
from unmoor.model.moment import HOUR, rfc3339
from unmoor.policy.context.candidate_cache import CandidateCache
from unmoor.policy.holds import table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.selection import eligibility
from unmoor.policy.types import Candidate, accept_candidate
from unmoor.runtime.cache.store import Store
from unmoor.steps.verdict import Method, Reason

FAILED = {"default": Health(HealthResult.POD_NOT_READY)}


def command(phase="Succeeded", ready=3, after_s=0, replacement="m-z", **status):
    moved = MovedOwner("ReplicaSet", "shop", "web", web(3).uid, ready)
    stored = disruption(
        f"drift-{after_s}",
        nodes=("gone",),
        phase=DisruptionPhase(phase),
        created_at=at(after_s),
        moved=(moved,),
        **status,
    )
    return builders.replace_fields(stored, spec__replacements=(ReplacementSpec(replacement),))


GAVE_UP = command(message="stopped waiting")
SHORT = (web(3), pod("web-1"), pod("web-2", on="b"), pending("web-3", 1800))


def build_store(*objects):
    store = Store(identity=IDENTITY)
    for obj in (node_pool(), node(), node("b", is_ours=False), node_claim(), *objects):
        store.put(KINDS[KIND_BY_TYPE[type(obj)]], obj)
    return store


def list_blockers(cache):
    def accept(candidate, _moment):
        return accept_candidate(candidate, Method.DRIFT, Reason.DRIFTED, "it has drifted")

    result, _ = eligibility.scan_nodes(cache.view, Method.DRIFT, accept, moment(), cache).results
    return [verdict.reason for verdict in result.verdicts if verdict.is_blocking]


@pytest.mark.parametrize(
    "commands",
    [
        [],
        [GAVE_UP],
        [command()],
        [GAVE_UP, command(after_s=1, ready=2)],
        [command("Cancelled", actual=ActualCosts())],
        [command("Deleting", stalled=Stall(StallReason.PDB))],
        [command("Settling", health=FAILED)],
        [command("Settling", health=FAILED, replacement=node_claim().name)],
    ],
)
def test_node_stays_for_the_floor_whatever_earlier_commands_have_seen(commands):
    view = build_store(*SHORT, *commands).freeze()

    assert list_blockers(CandidateCache(view, moment())) == [Reason.MAX_UNAVAILABLE]


@pytest.mark.parametrize(
    ("objects", "is_needed"),
    [
        ((web(1), pod("web-1")), False),
        ((pod("web-1"),), False),
        ((web(3), pod("web-1", is_ready=False)), True),
        ((web(3), pod("web-1", is_ready=False), pod("web-2", on="b")), True),
    ],
)
def test_node_goes_if_no_replica_is_missing_or_its_own_are_not_ready(objects, is_needed):
    cancelled = command("Cancelled", actual=ActualCosts())
    store = build_store(cancelled, *objects)
    store.configure(Settings(disruption_history_limit=0))
    view = store.freeze()

    assert list_blockers(CandidateCache(view, moment())) == []
    assert find_prunable(view, moment(24 * HOUR)) == ([] if is_needed else [cancelled])


def job(succeeded, **spec):
    metadata = ObjectMeta(name="etl", namespace="shop", uid="uid-etl", resource_version="1")
    return Job(metadata=metadata, spec=JobSpec(**spec), status=JobStatus(succeeded=succeeded))


@pytest.mark.parametrize(
    ("kind", "owners", "other_phase"),
    [
        ("Job", [job(9, parallelism=3, completions=10)], "Succeeded"),
        ("Job", [job(8, parallelism=3, completions=10)], "Succeeded"),
        ("Job", [job(1, parallelism=1, completions=10)], "Succeeded"),
        ("Job", [job(1, parallelism=3)], "Succeeded"),
        ("Job", [job(0, parallelism=3)], "Failed"),
        ("Workflow", [], "Succeeded"),
        ("Workflow", [], "Pending"),
        ("Pod", [pod("etl", on="b", uid="uid-etl", owners=())], "Succeeded"),
    ],
)
def test_a_batch_workload_keeps_no_node_for_its_other_pods(kind, owners, other_phase):
    moved = MovedOwner(kind, "shop", "etl", "uid-etl", 3)
    owned_by = (OwnerReference(kind=kind, name="etl", uid="uid-etl", controller=True),)
    view = build_store(
        builders.replace_fields(GAVE_UP, status__moved=(moved,)),
        builders.replace_fields(pod("etl-1", owners=owned_by), spec__restart_policy="Never"),
        pod("etl-2", on="b", owners=owned_by, phase=other_phase, is_ready=False),
        *owners,
    ).freeze()

    # A NodePool also waits for the running pod of a Job, which is a rule of its own.
    blockers = set(list_blockers(CandidateCache(view, moment()))) - {Reason.RUNNING_WORK}
    assert blockers == set()


def scheduled_by_volcano(**options):
    return builders.replace_fields(pod("web-1", **options), spec__scheduler_name="volcano")


@pytest.mark.parametrize(("hours", "stays"), [(71, True), (72, False)])
def test_a_due_node_stays_for_the_workload_until_its_wait_ends(hours, stays):
    waiting = node(annotations={names.WAITING_SINCE: rfc3339(at(-hours * 3600))})
    waiting = builders.replace_fields(waiting, metadata__resource_version="2")
    ready = [replica(f"web-{index}", 100 * HOUR) for index in range(2)]
    view = build_store(web(3), *ready, pending("web-3", 1800), GAVE_UP, waiting).freeze()

    blockers = list_blockers(CandidateCache(view, moment()))

    assert blockers == ([Reason.MAX_UNAVAILABLE] if stays else [])


def test_accepting_a_scheduler_releases_the_node_in_the_next_pass():
    store = build_store(scheduled_by_volcano())
    first = CandidateCache(store.freeze(), moment())
    assert list_blockers(first) == [Reason.OTHER_SCHEDULER]

    store.configure(Settings(equivalent_schedulers=("volcano",)))
    assert list_blockers(CandidateCache(store.freeze(), moment(), first)) == []


@pytest.mark.parametrize(
    "options", [{"owners": ()}, {"owners": (builders.DAEMON_SET,)}, {"phase": "Succeeded"}]
)
def test_scheduler_of_a_pod_that_does_not_move_is_ignored(options):
    view = build_store(scheduled_by_volcano(**options)).freeze()

    assert list_blockers(CandidateCache(view, moment())) == []


def test_explanation_of_the_pod_names_both_causes():
    view = build_store(web(3), scheduled_by_volcano(), GAVE_UP).freeze()
    explanation = explain_pod(view, moment(), scheduled_by_volcano())

    reasons = {gate.reason for gate in explanation.because}
    assert {Reason.OTHER_SCHEDULER, Reason.LAST_REPLICA} <= reasons


@pytest.mark.parametrize(
    ("method", "on", "replicas", "stays"),
    [
        (Method.REPAIR, "a", 2, False),
        (Method.REPAIR, "b", 2, True),
        (Method.REPAIR, "b", 3, False),
        (Method.DRIFT, "a", 3, True),
    ],
)
def test_repair_waits_only_for_a_last_pod_whose_sibling_fails_elsewhere(
    method, on, replicas, stays
):
    broken = unready("web-3", 1800, on=on)
    conditions = [{"type": kind, "status": "True"} for kind in ("Ready", "KernelDeadlock")]
    unhealthy = edit(node(), metadata={"resourceVersion": "2"}, status={"conditions": conditions})
    others = [pod("web-2", on="b")][: replicas - 2]
    view = build_store(web(replicas), pod("web-1"), *others, broken, GAVE_UP, unhealthy).freeze()
    candidate = Candidate(unhealthy, node_claim(), node_pool(), view.pods_on("a"))

    found = find_holds(HoldContext(view, moment(), method), candidate, table.select("replicas"))

    assert len(list(found)) == stays
