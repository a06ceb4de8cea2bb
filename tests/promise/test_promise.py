"""The generator, the observer and the judge of `make promise`."""

import ast
import json
import subprocess
import sys
from dataclasses import asdict, replace
from itertools import combinations, product
from pathlib import Path

import pytest

from tests.invariants.judge.table import HARD_END
from tests.promise import manifests, real, simulated
from tests.promise.cases import (
    BAD_DAY_DIMENSIONS,
    DIMENSIONS,
    Case,
    generate,
    is_feasible,
    is_ordinary,
)
from tests.promise.judge import Runs, judge
from tests.promise.observer import BadDay, Loss, Measurement, measure
from tests.promise.rulings import Change, Finding
from tests.promise.runs import Run
from tests.support.e2e.karpenter import deployment, karpenter_cluster, node_pool
from unmoor.model import names
from unmoor.model.moment import HOUR
from unmoor.sim import virtual_time

STATEFUL = {"kind": "StatefulSet/Parallel", "replicas": 5}


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_every_feasible_pair_is_covered(seed):
    cases = [asdict(case) for case in generate(seed)]

    assert all(map(is_feasible, cases))
    dimensions = DIMENSIONS | BAD_DAY_DIMENSIONS
    for first, second in combinations(dimensions, 2):
        pairs = product(dimensions[first], dimensions[second])
        feasible = {(a, b) for a, b in pairs if is_feasible({first: a, second: b})}
        assert {(case[first], case[second]) for case in cases} == feasible


def test_ordinary_workloads_cover_their_own_pairs():
    good_days = (asdict(case) for case in generate(1) if not case.is_bad_day)
    cases = [case for case in good_days if is_ordinary(case)]

    for first, second in combinations(DIMENSIONS.keys() - {"tolerates", "volume"}, 2):
        pairs = product(DIMENSIONS[first], DIMENSIONS[second])
        feasible = {(a, b) for a, b in pairs if is_feasible({first: a, second: b})}
        assert {(case[first], case[second]) for case in cases} == feasible


def test_the_seed_decides_the_cases():
    assert generate(1) == generate(1) != generate(2)


def test_the_real_form_has_thirty_cases_beside_karpenter():
    cases = real.generate_cases(1)

    assert [case.mode for case in cases] == ["beside"] * 30
    assert [case.max_wait for case in cases if case.is_bad_day] == ["set"] * 14


def test_nothing_is_imported_from_the_policy():
    imported = []
    for path in Path(__file__).parent.glob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Import):
                imported += [alias.name for alias in node.names]
            elif isinstance(node, ast.ImportFrom):
                imported += [f"{node.module}.{alias.name}" for alias in node.names]

    assert "unmoor.model.names" in imported
    assert [name for name in imported if name.startswith("unmoor.policy")] == []


@pytest.mark.parametrize(
    ("findings", "exemption"),
    [
        ((), None),
        ((Finding(2, ""),), None),
        ((Finding(None, "no row allows it", is_eviction=False),), None),
        ((Finding("Spare", "it tolerates the cordon"),), "Spare: it tolerates the cordon"),
    ],
)
def test_a_loss_fails_unless_its_row_says_why_the_floor_may_be_lower(findings, exemption):
    unmoor = Measurement(2, 2, [Loss(2, 2, findings=findings)])

    verdict = judge(Case(), Runs(Measurement(3, 3), Measurement(1, 1), unmoor))

    assert verdict.exemptions == ([exemption] if exemption else [])
    assert bool(verdict.faults) == (exemption is None)


@pytest.mark.parametrize(("pdb_needs", "fails"), [(5, False), (1, True)])
def test_karpenter_may_expire_only_a_node_that_a_pdb_kept(pdb_needs, fails):
    loss = Loss(0, 0, findings=(Finding(1, HARD_END),))
    unmoor = Measurement(0, 0, [loss], pdb_desired_healthy=pdb_needs)
    runs = Runs(Measurement(4, 4), Measurement(0, 0), unmoor)

    assert bool(judge(Case(**STATEFUL, method="expiration"), runs).faults) == fails


@pytest.mark.parametrize("result", [{"has_finished": False}, {"most_evictions": 5}])
def test_a_kept_node_or_a_fifth_eviction_fails(result):
    runs = Runs(Measurement(3, 3), Measurement(3, 3), Measurement(3, 3, **result))

    assert judge(Case(), runs).faults


@pytest.mark.parametrize(
    ("node_grace_s", "losses", "fails"),
    [(None, [], False), (120, [], True), (None, [Loss(0, 1)], True)],
)
def test_a_pdb_may_keep_a_node_without_an_outage_until_the_deadline(node_grace_s, losses, fails):
    case = Case(volume="ReadWriteOnce", pdb="min-1", node_grace_s=node_grace_s)
    unmoor = Measurement(3, 3, losses, has_finished=False, due_for_s=900, pdb_desired_healthy=1)

    assert bool(judge(case, Runs(Measurement(3, 3), Measurement(0, 0), unmoor)).faults) == fails


DAYS = BadDay(changed_after_s=20, ended_after_s=120 * HOUR)
OWN_FAULT = Case(cause="workload/5d")


def judge_bad_day(case, losses=(), day=DAYS, **measured):
    kept = 3 if case.is_deployment else 2
    unmoor = Measurement(0, 0, list(losses), day=day, **measured)
    return judge(case, Runs(Measurement(kept, kept), Measurement(0, 0), unmoor))


def test_a_neighbour_has_its_own_floor():
    case = replace(OWN_FAULT, neighbours="healthy")
    restart = Measurement(3, 3, neighbours={"api": Measurement(3, 3), "db": Measurement(2, 2)})
    neighbours = restart.neighbours | {"api": Measurement(2, 2, [Loss(2, 2)])}

    verdict = judge(
        case, Runs(restart, restart, Measurement(3, 3, neighbours=neighbours, day=DAYS))
    )

    [fault] = verdict.faults
    assert fault.startswith("the neighbour api: 2 pods were available instead of 3")


@pytest.mark.parametrize(
    ("case", "seen", "text"),
    [
        (Case(cause="image/5d"), {"failed_after_s": 25, "halted_after_s": 600}, ""),
        (Case(cause="image/5m"), {"failed_after_s": 25}, ""),
        (Case(cause="image/5d"), {"failed_after_s": 25}, "never halted"),
        (
            Case(cause="image/5d"),
            {"failed_after_s": 25, "halted_after_s": 900, "later_nodes": ["b"]},
            "b was drained before the halt",
        ),
        (OWN_FAULT, {"halt_despite_evidence": "pod web is not ready"}, "stayed halted"),
    ],
)
def test_only_a_bad_image_halts_and_it_does_so_at_its_first_node(case, seen, text):
    faults = judge_bad_day(case, day=replace(DAYS, **seen)).faults

    assert [text in fault for fault in faults] == ([True] if text else [])


def test_a_rollout_must_finish_after_the_revert():
    verdict = judge_bad_day(Case(cause="image/5m"), has_finished=False)

    assert verdict.faults == ["the rollout did not finish after the image was reverted"]


@pytest.mark.parametrize(("change", "fails"), [("none", True), ("deploy", False)])
def test_a_drain_must_not_skew_a_zone_spread(change, fails):
    case = Case(placement="zone-spread", change=change)

    assert bool(judge_bad_day(case, zone_skews=(0, 2)).faults) == fails


@pytest.mark.parametrize(("departure", "fails"), [("evicted", True), ("deleted", False)])
def test_a_surge_must_not_pass_a_new_pdb_that_allows_nothing(departure, fails):
    losses = [Loss(3, 3, after_s=60, departure=departure)]

    assert bool(judge_bad_day(Case(change="pdb-max-0"), losses).faults) == fails


@pytest.mark.slow
def test_the_holder_of_a_lock_moves_only_once_it_has_its_annotation():
    """The skipped days outlast unmoor.maxWait, and harm no node."""
    result = virtual_time.run(simulated.perform(Case(replicas=1, neighbours="locked"), "unmoor"))

    [loss] = result.neighbours["locked"].losses
    assert loss.after_s >= result.day.ended_after_s >= 120 * HOUR
    assert (result.has_finished, result.fewest_available, result.faults) == (True, 1, [])


@pytest.mark.parametrize(
    ("options", "fewest"),
    [({}, 1), ({"min_ready_s": 10}, 0), ({"min_ready_s": 5}, 1)],
)
def test_an_excluded_node_counts_against_pods_that_are_old_enough(options, fewest):
    def node(name, labels):
        return {"metadata": {"name": name, "labels": labels}, "spec": {}}

    def pod(name, second):
        since = f"1970-01-01T00:00:{second}Z"
        ready = {"type": "Ready", "status": "True", "lastTransitionTime": since}
        metadata = {"name": name, "uid": name, "labels": {}}
        return {"metadata": metadata, "spec": {"nodeName": name}, "status": {"conditions": [ready]}}

    changes = [
        Change(1, 0, "Node", node("old", {})),
        Change(2, 0, "Node", node("new", {})),
        Change(3, 10, "Pod", pod("old", 10)),
        Change(5, 35, "Node", node("old", {names.EXCLUDE_FROM_LOAD_BALANCERS: "true"})),
        Change(4, 36, "Pod", pod("new", 30)),  # Its watch lags.
    ]

    result = measure(Case(replicas=1, service="Local", **options), changes, 25, {})

    assert result.fewest_available == fewest


@pytest.mark.parametrize(
    ("case", "fewest"),
    [
        (Case(min_ready_s=10), 3),
        (Case(replicas=8, min_ready_s=10), 6),
        (Case(strategy="recreate"), 0),
        (Case(cause="image/5d"), 3),
        (Case(replicas=8, cause="deploy/5d", symptom="pull"), 6),
        (Case(**STATEFUL, cause="workload/5m", symptom="unready"), 4),
        (Case(**STATEFUL, min_ready_s=10), 4),
        (Case(**STATEFUL, strategy="unavailable-2"), 3),
    ],
)
def test_simulated_rolling_updates_keep_what_kubernetes_documents(case, fewest):
    result = virtual_time.run(simulated.perform(case, "restart"))

    assert result.has_finished
    assert result.fewest_available == fewest


@pytest.mark.slow
def test_one_case_is_reported_as_json():
    command = [sys.executable, "-m", "tests.promise", "--case", "2", "-o", "json"]

    [result] = json.loads(subprocess.check_output(command, cwd=Path(__file__).parents[2]))["cases"]

    assert result["runs"]["unmoor"]["most_evictions"] == 1


def test_a_deletion_at_the_deadline_counts_as_an_eviction():
    """The PDB refuses every eviction, so the drain has to delete the pod."""
    case = Case("StatefulSet/Parallel", replicas=1, pdb="min-all", node_grace_s=120, method="drain")

    assert virtual_time.run(simulated.perform(case, "unmoor")).most_evictions == 1


def test_a_pod_that_goes_with_its_node_is_not_evicted():
    result = virtual_time.run(simulated.perform(Case(tolerates="all"), "karpenter"))

    assert result.has_finished
    assert result.most_evictions == 0


def test_a_drain_that_only_reports_success_has_not_finished():
    class IdleRun(Run):
        async def _drain(self, _node):
            return True

    result = virtual_time.run(simulated.perform(Case(method="drain"), "unmoor", IdleRun))

    assert not result.has_finished


@pytest.mark.slow
def test_deletions_at_the_deadline_count_towards_the_four_evictions():
    case = Case(tolerates="all", volume="ReadWriteOnce", pdb="min-50%", start_s=12, stop_s=15)
    case = replace(case, node_grace_s=120, method="drain")

    assert virtual_time.run(simulated.perform(case, "unmoor")).most_evictions == 4


@pytest.mark.slow
def test_a_surge_does_not_rely_on_a_pod_that_was_just_released():
    """The ReplicaSet's count of available pods includes that pod for a moment."""
    case = Case(replicas=8, strategy="unavailable-0", min_ready_s=10, start_s=12, service="Local")
    case = replace(case, pods_per_node=2, budget="100%")
    case = replace(case, mode="standalone", method="consolidation")

    assert virtual_time.run(simulated.perform(case, "unmoor")).fewest_available == 8


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["beside", "standalone"])
def test_consolidation_launches_in_a_zone_where_a_single_replica_can_surge(mode):
    case = Case(replicas=1, placement="one-per-zone", mode=mode, method="consolidation")

    result = virtual_time.run(simulated.perform(case, "unmoor"))

    assert (result.has_finished, result.fewest_available) == (True, 1)


@pytest.mark.e2e
def test_real_karpenter_replaces_a_node_with_a_cheaper_one(tmp_path):
    """Otherwise every comparison of consolidation would favour unmoor."""
    with karpenter_cluster(tmp_path, type_names=manifests.TYPES) as karpenter:
        disruption = {"consolidateAfter": "Never"}
        karpenter.create_pool(node_pool("web", types=[manifests.FIRST_TYPE], disruption=disruption))
        karpenter.deploy(deployment("web", pool="web"))

        patch = json.dumps(manifests.build_consolidation_patch())
        karpenter.plane.kubectl("patch", "nodepool", "web", "--type=merge", f"--patch={patch}")

        def list_types():
            claims = karpenter.claims("web")
            return [claim["metadata"]["labels"].get(names.INSTANCE_TYPE) for claim in claims]

        karpenter.until("cheaper node", lambda: list_types() == [manifests.CHEAPER_TYPE])
