"""Eviction retries and deadlines during node termination."""

from tests.support.builders import at, pdb, pod
from tests.support.lifecycle.reconcilers import TERMINATION
from tests.support.lifecycle.scenarios import deleted_node_env
from tests.support.lifecycle.termination_controller import evicted, verdict_reasons
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.config.timing import Timing
from unmoor.model.state.observations import Problem, ProblemKind
from unmoor.steps.effects import Delete, Evict
from unmoor.steps.verdict import Reason


def test_grace_period_is_shortened_to_deadline() -> None:
    """Covers E10."""
    env = deleted_node_env(
        pod("slow", gone_by=at(3600), grace_s=3600),
        pod("long", grace_s=600),
        settings=Settings(drain_deadline_s=300, timing=Timing(min_drain_deadline_s=1)),
    )
    env.wait(90)
    env.settle(TERMINATION)

    assert evicted(env) == ["long"]
    assert {d.ref.name: d.grace_s for d in env.effects_by_type(Delete) if d.ref.kind == "Pod"} == {
        "slow": 300,
        "long": 210,
    }
    deletion_times = {p.name: p.gone_by for p in env.view.pods_on("a")}
    assert deletion_times == {"long": at(300), "slow": at(300)}
    assert any("shortened from 600s to 210s" in event.message for event in env.events())


def test_terminating_pod_keeps_the_time_until_the_deadline() -> None:
    """The API server counts a grace period from the first deletion, here 45 s ago."""
    env = deleted_node_env(
        pod(gone_by=at(3555), grace_s=3600),
        settings=Settings(drain_deadline_s=40, timing=Timing(min_drain_deadline_s=1)),
    )
    env.run(TERMINATION, for_s=39)

    assert [d.grace_s for d in env.effects_by_type(Delete) if d.ref.kind == "Pod"] == [85]
    assert [p.gone_by for p in env.view.pods_on("a")] == [at(40)]
    assert any("from 3600s to 85s" in e.message and "in 40s" in e.message for e in env.events())


def test_pods_are_deleted_despite_pdb_at_deadline() -> None:
    """Covers E12."""
    env = deleted_node_env(pod(), pdb(), annotations={names.DRAIN_DEADLINE: "10m"})
    env.run(TERMINATION, for_s=599)
    assert env.names("Pod") == ["web-1"]

    env.run(TERMINATION, for_s=5)
    assert env.names("Pod") == []
    assert env.names("Node") == []
    assert any("regardless of its PDB" in event.message for event in env.events())


def test_pdb_blocks_indefinitely_without_deadline() -> None:
    """Covers E12."""
    env = deleted_node_env(pod(), pdb())
    env.run(TERMINATION, for_s=4 * 3600, tick_s=30)

    assert env.names("Node") == ["a"]
    assert any("shop/web" in event.message for event in env.events("FailedDraining"))


def test_multiple_pdbs_are_all_named() -> None:
    """Covers E01."""
    env = deleted_node_env(pod(), pdb("one", allowed=1), pdb("two", allowed=1))
    env.run(TERMINATION, for_s=5)

    assert Reason.MULTIPLE_PDBS in verdict_reasons(env)
    assert any("shop/one, shop/two" in event.message for event in env.events("FailedDraining"))


def test_backoff_grows_and_is_bounded() -> None:
    """Covers E15."""
    env = deleted_node_env(pod(), pdb())
    env.run(TERMINATION, for_s=600, tick_s=0.1)

    assert 60 <= len(evicted(env)) <= 75


def test_eviction_is_retried_at_once_when_pdb_allows() -> None:
    """Covers E15."""
    env = deleted_node_env(pod(), pdb())
    env.run(TERMINATION, for_s=60)
    before = len(evicted(env))
    env.change(
        env.view._objects["PodDisruptionBudget"]["shop", "web"], status__disruptions_allowed=1
    )
    env.settle(TERMINATION)

    assert len(evicted(env)) == before + 1
    assert [pod.is_deleting for pod in env.view.pods_on("a")] == [True]


def test_pdb_is_reported_only_while_it_blocks() -> None:
    """The 429 is still the latest result when the PDB allows disruptions again."""
    env = deleted_node_env(pod(), pdb())
    env.run(TERMINATION, for_s=60)
    assert Reason.PDB_BLOCKED in verdict_reasons(env)

    env.change(
        env.view._objects["PodDisruptionBudget"]["shop", "web"], status__disruptions_allowed=1
    )
    step = env.step(TERMINATION, "a")
    assert {verdict.reason for verdict in step.verdicts} == {Reason.PODS_REMAINING}


def test_rejection_despite_permissive_pdb_is_quoted() -> None:
    """This happens while the PDB's status lags behind its spec."""
    env = deleted_node_env(pod(), pdb(allowed=1))
    lag = "still being processed by the server"
    env.eviction_problem = Problem(ProblemKind.TOO_MANY_REQUESTS, lag, 429, 10.0)
    env.run(TERMINATION, for_s=3)
    verdicts = [
        verdict for verdict in env.step(TERMINATION, "a").verdicts if verdict.also_publish_on
    ]

    assert [verdict.reason for verdict in verdicts] == [Reason.EVICTION_REJECTED]
    assert f"{lag}; retrying" in verdicts[0].message


def test_retry_after_is_honoured() -> None:
    env = deleted_node_env(pod())
    env.eviction_problem = Problem(ProblemKind.TOO_MANY_REQUESTS, "later", 429, 7.0)
    env.run(TERMINATION, for_s=6.5, tick_s=0.5)
    assert len(evicted(env)) == 1

    env.run(TERMINATION, for_s=1, tick_s=0.5)
    assert len(evicted(env)) == 2


def test_replacement_pod_with_same_name_has_no_backoff() -> None:
    env = deleted_node_env(pod(), pdb())
    env.run(TERMINATION, for_s=60)
    env.drop(env.view._objects["Pod"]["shop", "web-1"])
    env.put(pod(uid="uid-recreated"))
    before = len(evicted(env))
    env.settle(TERMINATION)

    assert [effect.ref.uid for effect in env.effects_by_type(Evict)][before:] == ["uid-recreated"]


def test_accepted_eviction_publishes_one_event() -> None:
    env = deleted_node_env(pod())
    env.run(TERMINATION, for_s=20)

    assert [event.regarding.name for event in env.events("Evicted")] == ["web-1"]
