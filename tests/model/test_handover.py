"""Which budget is unmoor's, and the patches that hand a NodePool over and back."""

import json

import msgspec
import pytest

from tests.support.model.v1_manifests import node_pool
from unmoor.model import handover, names
from unmoor.model.handover import ZERO_BUDGET
from unmoor.policy.budgets.budgets import Budget
from unmoor.sim.apiserver.json_patch import merge

FIVE, STOP = {"nodes": "5"}, {"nodes": "0"}
NIGHTS = ZERO_BUDGET | {"schedule": "@daily", "duration": "8h"}


def with_budgets(pool, *budgets):
    return merge(pool, {"spec": {"disruption": {"budgets": list(budgets)}}})


def adopt(pool):
    return merge(pool, handover.adopt_patch(pool))


def release(pool):
    return merge(pool, handover.release_patch(pool))


def read(pool):
    halves = handover.get_annotations(pool), handover.get_budgets(pool)
    return handover.is_handed_over(*halves), list(handover.user_budgets(*halves))


@pytest.mark.parametrize(
    ("disruption", "own"),
    [
        (None, [{"nodes": "10%"}]),
        ({"consolidateAfter": "5m"}, [{"nodes": "10%"}]),
        ({"consolidateAfter": "0s"}, [{"nodes": "10%"}]),
        *(
            ({"consolidateAfter": "0s", "budgets": own}, own)
            for own in ([], [{"nodes": "10%"}], [STOP], [NIGHTS], [ZERO_BUDGET, FIVE])
        ),
    ],
)
def test_the_users_budgets_keep_applying_and_release_restores_the_spec(disruption, own):
    pool = node_pool(disruption=disruption)

    adopted = adopt(pool)
    released = release(adopted)

    assert read(pool) == (False, own)
    assert read(adopted) == (True, own)
    assert adopted["spec"]["disruption"]["budgets"] == [*own, ZERO_BUDGET]
    assert "consolidateAfter" in adopted["spec"]["disruption"], "Karpenter's CRD requires it"
    assert released["spec"] == pool["spec"]
    assert handover.get_annotations(released) == {}
    assert handover.adopt_patch(adopted) is None
    assert handover.release_patch(released) is None


@pytest.mark.parametrize("own", [[FIVE], [ZERO_BUDGET], [ZERO_BUDGET, ZERO_BUDGET]])
def test_reverted_budgets_end_the_handover_even_if_the_user_has_an_identical_one(own):
    reverted = with_budgets(adopt(with_budgets(node_pool(), *own)), *own)

    assert read(reverted) == (False, own)
    assert release(reverted)["spec"] == reverted["spec"]
    assert read(adopt(reverted)) == (True, own)


@pytest.mark.parametrize("value", [None, "", "false", "yes", "[]", '{"identicalBudgets":-1}'])
def test_without_a_valid_annotation_the_zero_is_the_users(value):
    adopted = adopt(with_budgets(node_pool(), FIVE))

    reverted = merge(adopted, {"metadata": {"annotations": {names.ADOPTED: value}}})

    assert read(reverted) == (False, [FIVE, ZERO_BUDGET])


@pytest.mark.parametrize("added", [STOP, ZERO_BUDGET, NIGHTS])
def test_a_budget_that_is_added_later_applies_and_survives_the_release(added):
    edited = with_budgets(adopt(node_pool()), added, {"nodes": "10%"}, ZERO_BUDGET)

    assert read(edited) == (True, [added, {"nodes": "10%"}])
    assert handover.get_budgets(release(edited)) == [added, {"nodes": "10%"}]


def test_release_keeps_other_disruption_settings_that_were_added_later():
    edited = merge(adopt(node_pool()), {"spec": {"disruption": {"consolidateAfter": "1h"}}})

    assert release(edited)["spec"]["disruption"] == {"consolidateAfter": "1h"}


def test_budgets_may_be_structs():
    budgets = msgspec.convert([NIGHTS, ZERO_BUDGET, FIVE], list[Budget])

    assert handover.user_budgets({names.ADOPTED: "true"}, budgets) == (budgets[0], budgets[2])


@pytest.mark.parametrize("budgets", [None, [{"nodes": "10%"}, {"nodes": "0"}]])
def test_a_handover_survives_the_defaulted_reasons_of_karpenter_1_16(budgets):
    def upgrade(pool):
        upgraded = json.loads(json.dumps(pool))
        for budget in upgraded["spec"]["disruption"].get("budgets", ()):
            budget.setdefault("reasons", ["Empty", "Drifted", "Underutilized"])
        return upgraded

    disruption = {"budgets": budgets} if budgets else {}
    pool = {"metadata": {"name": "web"}, "spec": {"disruption": disruption}}
    adopted = upgrade(merge(pool, handover.adopt_patch(pool)))

    released = merge(adopted, handover.release_patch(adopted))

    assert handover.is_adopted(adopted)
    assert released["spec"] == upgrade(pool)["spec"]
    assert not handover.lacks_annotation(released)
