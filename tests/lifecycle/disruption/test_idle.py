"""The controller searches less often while nothing changes, and still misses nothing."""

import pytest
from msgspec.structs import replace

from tests.support import builders
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.replacements import DISRUPTION
from tests.support.policy.priced_cluster import SMALL, TYPES, consolidating_pool, node, pod
from tests.support.policy.rollout_controls import drifted, window
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.kinds import DISRUPTIONS

POLL_S = 10
CLOSED = window("14:00", "15:00")


def make_env(*pods, pool=None):
    objects = (*node("a", SMALL), *node("b", SMALL), *pods)
    env = FakeEnvironment(pool or consolidating_pool(), *objects)
    env.types = TYPES
    return env


def full_env(pool=None):
    return make_env(pod("web-1", "a", "1500m"), pod("api-1", "b", "1500m"), pool=pool)


def list_searches(env, for_s, each_poll=lambda: None):
    """Poll until there is a command, and return the times of the searches."""
    times = []
    while env.moment.mono - builders.moment().mono < for_s and not env.view.all(DISRUPTIONS):
        each_poll()
        if env.step(DISRUPTION, "").verdicts:
            times.append(round(env.moment.mono - builders.moment().mono))
        env.wait(POLL_S)
    return times


def test_the_time_between_searches_doubles_up_to_a_quarter_of_an_hour():
    env = full_env()

    times = list_searches(env, 3000, lambda: env.put(env.view.node("a")))  # A heartbeat.

    assert [time - times[1] for time in times[1:]] == [
        *range(0, 70, POLL_S),
        *(120, 240, 480, 960, 1860, 2760),
    ]


@pytest.mark.parametrize(
    "change",
    [
        lambda env: env.drop(env.view.pods_on("a")[0]),
        lambda env: env.put(builders.node("c")),
        lambda env: setattr(env.view, "settings", Settings(eviction_cost_s=1.0)),
        lambda env: env.view._observations.clear(),
    ],
)
def test_a_change_is_searched_at_the_next_poll(change):
    env = full_env()
    list_searches(env, 600)
    assert not env.step(DISRUPTION, "").verdicts

    change(env)

    assert env.step(DISRUPTION, "").verdicts


def test_a_node_goes_at_the_first_poll_after_its_protection_ends():
    protected = {names.DO_NOT_DISRUPT: "700s"}
    pods = [pod(f"web-{name}", name, "100m", annotations=protected) for name in "ab"]
    started = builders.moment().wall
    env = make_env(
        *(
            builders.replace_fields(p, status=builders.replace_fields(p.status, start_time=started))
            for p in pods
        )
    )

    # The search at 700 s is the first that needs instance types, so it asks for them.
    assert list_searches(env, 1000)[-3:] == [480, 700, 710]
    assert env.view.all(DISRUPTIONS)


def test_a_drifted_node_that_cannot_go_is_tried_at_every_poll():
    env = make_env(
        pod("web-1", "a", "1500m", annotations={names.DO_NOT_DISRUPT: "true"}),
        pod("api-1", "b", "1500m"),
    )
    claim = env.view.node_claim("m-a")
    conditions = (*claim.status.conditions, builders.condition(CLAIM_DRIFTED))
    env.change(claim, status=builders.replace_fields(claim.status, conditions=conditions))

    assert list_searches(env, 300)[-3:] == [270, 280, 290]


def observe(env):
    env.view.identity = replace(env.view.identity, is_observing=True)
    return env


def test_an_observing_controller_skips_searches_while_its_nodes_have_not_expired():
    pool = consolidating_pool(ttlSecondsUntilExpired=10**8)

    assert list_searches(observe(full_env(pool)), 300)[-2:] == [130, 250]


def test_an_observing_controller_searches_at_the_first_poll_after_a_node_expires():
    age_s = builders.moment().since_s(node("a")[1].created_at)
    pool = consolidating_pool(ttlSecondsUntilExpired=round(age_s) + 200)

    assert list_searches(observe(full_env(pool)), 210)[-2:] == [130, 200]


def test_an_observing_controller_reports_a_drifted_node_that_a_pods_window_keeps():
    env = observe(FakeEnvironment(consolidating_pool(), *drifted("a", annotations=CLOSED)))
    env.types = TYPES

    samples = [sample for _ in range(3) for sample in env.step(DISRUPTION, "").metrics]

    assert {s.value for s in samples if s.labels.get("node") == "a"} == {60}
