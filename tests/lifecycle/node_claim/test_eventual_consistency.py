"""Machines on a cloud that may not find an instance for five minutes after its launch."""

import pytest

from tests.support import builders
from tests.support.builders import (
    NOW,
    condition,
    instance,
    node,
    node_claim,
    pod,
    replace_fields,
)
from tests.support.lifecycle.environment import FakeEnvironment
from tests.support.lifecycle.reconcilers import GARBAGE_COLLECTION, MACHINE, TERMINATION
from tests.support.lifecycle.scenarios import LAUNCHED, get_node_claim, new_node_claim_env
from unmoor.lifecycle import instance_status
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceState
from unmoor.model.karpenter.node_claim import CLAIM_LAUNCHED
from unmoor.model.moment import Moment, add_seconds
from unmoor.model.state.observations import Observation, Problem, ProblemKind, QueryKind
from unmoor.steps.effects import Delete, Launch, Observe, Terminate

RECONCILERS = (MACHINE, TERMINATION, GARBAGE_COLLECTION)
ID = "sim:///a"
TOKEN = "uid-machine-m-a-1"
NOT_FOUND = Problem(ProblemKind.NOT_FOUND)


def just_launched(**fields):
    return node_claim(conditions=(condition(CLAIM_LAUNCHED, since=NOW),), node_name="", **fields)


def deleted_in_mid_launch():
    attempt = {names.LAUNCH_ATTEMPT: "1"}
    return node_claim(
        deleted_at=NOW, provider_id="", node_name="", conditions=(), annotations=attempt
    )


def run_with_restarts(env, for_s):
    for _ in range(for_s // 40):
        env.restart()
        env.run(*RECONCILERS, for_s=40, tick_s=10)


def is_list(effect):
    return isinstance(effect, Observe) and effect.kind is QueryKind.INSTANCES


DELETED = {
    "launched": lambda: [just_launched(deleted_at=NOW)],
    "with-node": lambda: [just_launched(), node(deleted_at=NOW)],
    "node-only": lambda: [replace_fields(node(deleted_at=NOW), metadata__creation_timestamp=NOW)],
    "in-mid-launch": lambda: [deleted_in_mid_launch()],
}


def remaining(env):
    return env.names("NodeClaim") + env.names("Node")


@pytest.mark.parametrize("case", DELETED)
def test_finalizers_stay_until_the_instance_appears_and_is_terminated(case):
    env = FakeEnvironment(*DELETED[case]())
    before = remaining(env)
    run_with_restarts(env, 280)
    assert remaining(env) == before
    assert [event.reason for event in env.events() if event.is_warning] == []

    env.cloud[ID] = instance(token=TOKEN, launched_at=NOW)
    run_with_restarts(env, 40)

    assert env.cloud[ID].state.is_terminating
    assert remaining(env) == []


@pytest.mark.parametrize("case", DELETED)
def test_finalizers_go_after_the_window_if_no_instance_appears(case):
    env = FakeEnvironment(*DELETED[case]())
    run_with_restarts(env, 360)

    assert remaining(env) == []


@pytest.mark.parametrize("case", DELETED)
def test_a_terminated_state_is_proof_at_once(case):
    env = FakeEnvironment(
        *DELETED[case](), instances=[instance(state=InstanceState.TERMINATED, token=TOKEN)]
    )
    env.termination_problem = NOT_FOUND
    env.run(*RECONCILERS, for_s=15)

    assert remaining(env) == []


def test_a_new_node_is_still_drained_when_its_instance_is_not_found():
    env = FakeEnvironment(just_launched(), node(deleted_at=NOW), pod(), builders.pdb())
    env.run(*RECONCILERS, for_s=280, tick_s=20)

    assert (env.names("Node"), env.names("Pod")) == (["a"], [pod().name])
    assert env.effects_by_type(Terminate) == []


def test_a_node_claim_is_garbage_collected_only_after_the_window():
    env = FakeEnvironment(just_launched())
    run_with_restarts(env, 280)
    assert env.effects_by_type(Delete) == env.events() == []

    run_with_restarts(env, 40)
    assert env.names("NodeClaim") == []


def test_a_link_waits_for_its_instance():
    env = new_node_claim_env(annotations={names.LINKED: ID}, created_at=NOW)
    run_with_restarts(env, 280)
    env.cloud[ID] = instance()
    env.run(MACHINE, for_s=10)

    assert get_node_claim(env).provider_id == ID


@pytest.mark.parametrize(("requested_s", "is_proof"), [(-900, False), (299, False), (300, True)])
def test_observation_age_counts_from_its_request(requested_s, is_proof):
    env = FakeEnvironment(just_launched())
    responded_s = requested_s + 20
    at = Moment(add_seconds(NOW, responded_s), responded_s)
    observation = Observation(at, problem=NOT_FOUND, started_at=requested_s)

    assert instance_status.proves_absence(env.view, observation, ID) is is_proof


def test_a_wall_clock_jump_does_not_end_the_window():
    env = new_node_claim_env()
    env.settle(MACHINE)
    current = get_node_claim(env)
    at = Moment(add_seconds(NOW, 3600), env.moment.after(10))

    assert not instance_status.proves_absence(
        env.view, Observation(at, problem=NOT_FOUND), current.provider_id
    )


def test_a_failed_list_does_not_release_a_node_claim_deleted_in_mid_launch():
    env = FakeEnvironment(deleted_in_mid_launch())
    env.fails = is_list
    env.run(*RECONCILERS, for_s=900, tick_s=30)

    assert env.names("NodeClaim") == ["m-a"]
    assert env.events("NotConfirmed")[-1].is_warning


def test_the_node_of_a_node_claim_deleted_in_mid_launch_is_drained_first():
    objects = (deleted_in_mid_launch(), node(is_joined=False), pod(), builders.pdb())
    env = FakeEnvironment(*objects, instances=[instance(token=TOKEN)])
    env.run(*RECONCILERS, for_s=400, tick_s=20)

    assert remaining(env) == ["m-a", "a"]
    assert env.view.node("a").is_deleting
    assert env.effects_by_type(Terminate) == []


def test_a_token_in_another_cluster_is_not_terminated():
    env = FakeEnvironment(deleted_in_mid_launch())
    foreign = instance(token=TOKEN, cluster="another")
    env.view._observations[QueryKind.INSTANCES][builders.CLUSTER] = Observation(
        env.moment, (foreign,)
    )
    env.settle(MACHINE)

    assert env.effects_by_type(Terminate) == []


@pytest.mark.parametrize(("keeps_token", "expected"), [(False, []), (True, ["m-a"])])
def test_only_a_definite_error_releases_a_node_claim_at_once(keeps_token, expected):
    env = new_node_claim_env()
    env.launch_problems = [Problem(ProblemKind.INSUFFICIENT_CAPACITY, keeps_token=keeps_token)]
    env.run(*RECONCILERS, for_s=10)

    assert env.names("NodeClaim") == expected


@pytest.mark.parametrize("kind", [ProblemKind.FAILED, ProblemKind.INVALID])
def test_an_error_that_keeps_the_token_is_retried_with_growing_backoff(kind):
    env = new_node_claim_env()
    env.launch_problems = [Problem(kind, "no", keeps_token=True)] * 5
    times = []
    for second in range(40):
        env.settle(MACHINE)
        times += [second] * (len(env.effects_by_type(Launch)) - len(times))
        env.wait(1)

    assert times == [0, 1, 3, 7, 15, 31]
    assert {launch.request.token for launch in env.effects_by_type(Launch)} == {TOKEN}
    assert get_node_claim(env).is_launched


def test_the_token_is_kept_across_restarts():
    env = new_node_claim_env()
    env.launch_problems = [Problem(ProblemKind.FAILED, "no", keeps_token=True)] * 12
    run_with_restarts(env, 200)

    assert [launch.request.token for launch in env.effects_by_type(Launch)] == [TOKEN] * 13
    assert len(env.cloud) == 1


@pytest.mark.parametrize("kind", [ProblemKind.FAILED, ProblemKind.INSUFFICIENT_CAPACITY])
def test_a_long_launch_error_keeps_its_code_and_its_remedy(kind):
    code, remedy = "ec2:CreateFleet: VcpuLimitExceeded", "request a higher EC2 quota"
    env = new_node_claim_env()
    env.launch_problems = [Problem(kind, f"{code}: {'detail ' * 200}; {remedy}")]
    env.settle(MACHINE)
    message = env.events()[0].message

    assert code in message
    assert remedy in message
    assert len(message) < 400


@pytest.mark.parametrize(("scheme", "is_named"), [("aws", True), ("sim", False)])
def test_a_registration_timeout_on_aws_names_the_access_entry(scheme, is_named):
    waiting = node_claim(provider_id=f"{scheme}:///z/i-1", node_name="", conditions=LAUNCHED)
    env = FakeEnvironment(waiting, identity=replace_fields(builders.IDENTITY, scheme=scheme))
    env.run(MACHINE, for_s=900, tick_s=300)

    assert ("access entry" in env.events("NeverRegistered")[0].message) is is_named
