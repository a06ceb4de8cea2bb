"""A user cancels a command while its replacement launches."""

from tests.support import builders
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import DISRUPTION
from tests.support.lifecycle.replacements import (
    RECONCILERS,
    is_uncordoned,
    last_command,
    launching_env,
    register_replacement_node,
    replacement,
    verdict_reasons,
)
from tests.support.policy.priced_cluster import consolidating_pool, pod
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import DISRUPTIONS, PODS
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.steps.effects import Patch
from unmoor.steps.verdict import Reason

# User actions


def test_uncordon_cancels_command_and_deletes_unused_replacement() -> None:
    env = launching_env()
    register_replacement_node(env)
    env.fails = lambda effect: isinstance(effect, Patch) and "Deleting" in str(effect.body)
    env.run(*RECONCILERS, for_s=5)
    env.change(env.view.node("a"), spec__unschedulable=False)
    env.fails = lambda _: False
    env.run(*RECONCILERS, for_s=20)

    assert last_command(env).phase is DisruptionPhase.CANCELLED
    assert is_uncordoned(env)
    assert env.names("Node") == ["a"]
    assert env.names("NodeClaim") == ["m-a"]
    [sample] = [sample for sample in env.metrics if sample.name == "machines_terminated"]
    assert sample.labels["reason"] == "replacement_not_needed"
    assert Reason.MANUALLY_UNCORDONED in verdict_reasons(env)


def test_replacement_with_a_pod_is_kept() -> None:
    env = launching_env()
    register_replacement_node(env)
    env.put(pod("other-1", "new"))
    env.change(env.view.node("a"), spec__unschedulable=False)
    env.run(*RECONCILERS, for_s=20)

    assert last_command(env).phase is DisruptionPhase.CANCELLED
    assert env.names("Node") == ["a", "new"]
    assert replacement(env).replacement_for == ""  # type: ignore[union-attr]


def test_replacement_with_a_pod_is_kept_although_the_watch_missed_its_node() -> None:
    env = launching_env()
    env.missed_by_watch.append(builders.node("new", provider_id=replacement(env).provider_id))
    env.put(pod("other-1", "new"))
    env.change(env.view.node("a"), spec__unschedulable=False)
    env.run(*RECONCILERS, for_s=20)

    assert env.names("Node") == ["a", "new"]
    assert replacement(env).replacement_for == ""


def test_replacement_with_a_nominated_pod_is_kept() -> None:
    env = launching_env()
    node_claim = replacement(env)
    assert node_claim is not None
    env.put(pod("coming-1", ""))
    env.view._observations[QueryKind.NOMINATION][f"nodeclaim/{node_claim.name}"] = Observation(
        env.moment, (("shop", "coming-1"),)
    )
    env.change(env.view.node("a"), spec__unschedulable=False)
    env.run(*RECONCILERS, for_s=5)

    assert replacement(env).replacement_for == ""  # type: ignore[union-attr]


def test_do_not_evict_annotation_cancels_command() -> None:
    env = launching_env()
    web_pod = env.view.get(PODS, "web-1", "shop")
    env.change(web_pod, metadata__annotations={names.DO_NOT_EVICT: "true"})
    env.run(*RECONCILERS, for_s=20)

    assert last_command(env).phase is DisruptionPhase.CANCELLED
    assert is_uncordoned(env)
    assert env.names("NodeClaim") == ["m-a"]


def test_user_deletion_of_candidate_keeps_replacement() -> None:
    env = launching_env()
    env.change(env.view.node("a"), metadata__deletion_timestamp=env.moment.wall)
    env.run(*RECONCILERS, for_s=40)

    assert last_command(env).phase is DisruptionPhase.SUCCEEDED
    assert replacement(env) is not None
    assert env.names("Node") == []


def test_force_deleted_candidate_counts_as_gone() -> None:
    env = launching_env()
    env.drop(env.view.node("a"))
    env.run(DISRUPTION, for_s=10)

    assert last_command(env).phase is DisruptionPhase.SUCCEEDED


def test_deleting_disruption_uncordons_nodes_and_deletes_replacement() -> None:
    env = launching_env()
    name = last_command(env).spec.replacements[0].name
    env.drop(last_command(env))
    env.put(consolidating_pool(consolidation=None))
    env.run(*RECONCILERS, for_s=20)

    assert is_uncordoned(env)
    assert name not in env.names("NodeClaim")


def test_removing_replacement_annotation_cancels_command_and_keeps_node_claim() -> None:
    env = launching_env()
    node_claim = replacement(env)
    assert node_claim is not None
    env.change(node_claim, metadata__annotations={names.MANAGED_BY: builders.CLUSTER})
    env.run(*RECONCILERS, for_s=20)

    assert last_command(env).phase is DisruptionPhase.CANCELLED
    assert node_claim.name in env.names("NodeClaim")
    assert is_uncordoned(env)


# History


def test_command_is_kept_while_a_node_claim_references_it() -> None:
    env = launching_env(settings=Settings(disruption_history_limit=1))
    register_replacement_node(env)
    env.fails = lambda effect: isinstance(effect, Patch) and effect.ref.kind == "NodeClaim"
    env.run(*RECONCILERS, for_s=2)
    for number in range(3):
        env.put(
            builders.disruption(
                f"later-{number}", phase=DisruptionPhase.SUCCEEDED, finished_at=builders.at(9000)
            )
        )
    env.fails = lambda effect: isinstance(effect, Patch) and "replacement-for" in str(effect.body)
    env.run(*RECONCILERS, for_s=4)
    env.put(consolidating_pool(consolidation=None))
    env.run(*RECONCILERS, for_s=40)
    env.change(  # A recent command would also be kept for the cooldown of its workload.
        next(c for c in env.view.sorted(DISRUPTIONS) if c.name.startswith("consolidation")),
        status__finished_at=builders.at(-3600),
    )
    env.run(*RECONCILERS, for_s=5)
    kept = [name for name in env.names("Disruption") if name.startswith("consolidation")]
    assert len(kept) == 1

    env.fails = lambda _: False
    env.run(*RECONCILERS, for_s=5)
    assert [name for name in env.names("Disruption") if name.startswith("consolidation")] == []
    assert env.names("Node") == ["new"]


def test_unmanaged_node_claims_are_ignored() -> None:
    foreign: NodeClaim = builders.node_claim(
        "foreign", is_ours=False, annotations={names.REPLACEMENT_FOR: "nonexistent"}
    )
    env = FakeEnvironment(foreign)
    env.run(DISRUPTION, for_s=5)

    assert env.view.node_claim("foreign").replacement_for == "nonexistent"  # type: ignore[union-attr]


def test_exhausted_pdb_does_not_mask_do_not_evict() -> None:
    """An exhausted PDB is waited for; the annotation cancels at once."""
    env = launching_env()
    web_pod = env.view.get(PODS, "web-1", "shop")
    env.change(web_pod, metadata__annotations={names.DO_NOT_EVICT: "true"})
    env.put(builders.pdb("held", namespace="shop", allowed=0, selector={"app": "web"}))
    env.run(*RECONCILERS, for_s=20)

    assert last_command(env).phase is DisruptionPhase.CANCELLED
    assert is_uncordoned(env)
