"""Machines on a cloud that may not find an instance for five minutes after its launch."""

import pytest

from tests import builders
from tests.builders import NOW, changed, condition, instance, machine, node, pod
from tests.lifecycle.driver import World
from tests.lifecycle.rows import GARBAGE, MACHINE, TERMINATION
from tests.lifecycle.worlds import LAUNCHED, new, the_machine
from unmoor.lifecycle import whereabouts
from unmoor.lifecycle.effects import Delete, Launch, Observe, Terminate
from unmoor.model import names
from unmoor.model.instance import InstanceState
from unmoor.model.machine import MACHINE_LAUNCHED
from unmoor.model.moment import Moment, later
from unmoor.model.observation import Answer, Asked, Problem, ProblemKind

ROWS = (MACHINE, TERMINATION, GARBAGE)
ID = "sim:///a"
TOKEN = "uid-machine-m-a-1"
NOT_FOUND = Problem(ProblemKind.NOT_FOUND)


def just_launched(**fields):
    return machine(conditions=(condition(MACHINE_LAUNCHED, since=NOW),), node_name="", **fields)


def deleted_in_mid_launch():
    attempt = {names.LAUNCH_ATTEMPT: "1"}
    return machine(deleted_at=NOW, provider_id="", node_name="", conditions=(), annotations=attempt)


def run_with_restarts(world, for_s):
    for _ in range(for_s // 40):
        world.restart()
        world.run(*ROWS, for_s=40, tick_s=10)


def is_list(effect):
    return isinstance(effect, Observe) and effect.asked is Asked.INSTANCES


DELETED = {
    "launched": lambda: [just_launched(deleted_at=NOW)],
    "with-node": lambda: [just_launched(), node(deleted_at=NOW)],
    "node-only": lambda: [changed(node(deleted_at=NOW), metadata__creation_timestamp=NOW)],
    "in-mid-launch": lambda: [deleted_in_mid_launch()],
}


def remaining(world):
    return world.names("Machine") + world.names("Node")


@pytest.mark.parametrize("case", DELETED)
def test_finalizers_stay_until_the_instance_appears_and_is_terminated(case):
    world = World(*DELETED[case]())
    before = remaining(world)
    run_with_restarts(world, 280)
    assert remaining(world) == before
    assert [event.reason for event in world.events() if event.is_warning] == []

    world.cloud[ID] = instance(token=TOKEN, launched_at=NOW)
    run_with_restarts(world, 40)

    assert world.cloud[ID].state.is_going
    assert remaining(world) == []


@pytest.mark.parametrize("case", DELETED)
def test_finalizers_go_after_the_window_if_no_instance_appears(case):
    world = World(*DELETED[case]())
    run_with_restarts(world, 360)

    assert remaining(world) == []


@pytest.mark.parametrize("case", DELETED)
def test_a_terminated_state_is_proof_at_once(case):
    world = World(
        *DELETED[case](), instances=[instance(state=InstanceState.TERMINATED, token=TOKEN)]
    )
    world.termination_problem = NOT_FOUND
    world.run(*ROWS, for_s=15)

    assert remaining(world) == []


def test_a_new_node_is_still_drained_when_its_instance_is_not_found():
    world = World(just_launched(), node(deleted_at=NOW), pod(), builders.budget())
    world.run(*ROWS, for_s=280, tick_s=20)

    assert (world.names("Node"), world.names("Pod")) == (["a"], [pod().name])
    assert world.done(Terminate) == []


def test_a_machine_is_garbage_collected_only_after_the_window():
    world = World(just_launched())
    run_with_restarts(world, 280)
    assert world.done(Delete) == world.events() == []

    run_with_restarts(world, 40)
    assert world.names("Machine") == []


def test_a_link_waits_for_its_instance():
    world = new(annotations={names.LINKED: ID}, created_at=NOW)
    run_with_restarts(world, 280)
    world.cloud[ID] = instance()
    world.run(MACHINE, for_s=10)

    assert the_machine(world).provider_id == ID


@pytest.mark.parametrize(("asked_s", "is_proof"), [(-900, False), (299, False), (300, True)])
def test_an_answer_counts_from_when_it_was_requested(asked_s, is_proof):
    world = World(just_launched())
    answered_s = asked_s + 20
    at = Moment(later(NOW, answered_s), answered_s)
    answer = Answer(at, problem=NOT_FOUND, began_at=asked_s)

    assert whereabouts.proves_absence(world.view, answer, ID) is is_proof


def test_a_wall_clock_jump_does_not_end_the_window():
    world = new()
    world.settle(MACHINE)
    found = the_machine(world)
    at = Moment(later(NOW, 3600), world.moment.after(10))

    assert not whereabouts.proves_absence(
        world.view, Answer(at, problem=NOT_FOUND), found.provider_id
    )


def test_a_failed_list_does_not_release_a_machine_deleted_in_mid_launch():
    world = World(deleted_in_mid_launch())
    world.fails = is_list
    world.run(*ROWS, for_s=900, tick_s=30)

    assert world.names("Machine") == ["m-a"]
    assert world.events("NotConfirmed")[-1].is_warning


def test_the_node_of_a_machine_deleted_in_mid_launch_is_drained_first():
    objects = (deleted_in_mid_launch(), node(is_joined=False), pod(), builders.budget())
    world = World(*objects, instances=[instance(token=TOKEN)])
    world.run(*ROWS, for_s=400, tick_s=20)

    assert remaining(world) == ["m-a", "a"]
    assert world.view.node("a").is_deleting
    assert world.done(Terminate) == []


def test_a_token_in_another_cluster_is_not_terminated():
    world = World(deleted_in_mid_launch())
    foreign = instance(token=TOKEN, cluster="another")
    world.view._answers[Asked.INSTANCES][builders.CLUSTER] = Answer(world.moment, (foreign,))
    world.settle(MACHINE)

    assert world.done(Terminate) == []


@pytest.mark.parametrize(("keeps_token", "left"), [(False, []), (True, ["m-a"])])
def test_only_a_definite_refusal_releases_a_machine_at_once(keeps_token, left):
    world = new()
    world.launch_problems = [Problem(ProblemKind.INSUFFICIENT_CAPACITY, keeps_token=keeps_token)]
    world.run(*ROWS, for_s=10)

    assert world.names("Machine") == left


@pytest.mark.parametrize("kind", [ProblemKind.FAILED, ProblemKind.INVALID])
def test_an_error_that_keeps_the_token_is_retried_with_growing_backoff(kind):
    world = new()
    world.launch_problems = [Problem(kind, "no", keeps_token=True)] * 5
    times = []
    for second in range(40):
        world.settle(MACHINE)
        times += [second] * (len(world.done(Launch)) - len(times))
        world.wait(1)

    assert times == [0, 1, 3, 7, 15, 31]
    assert {launch.request.token for launch in world.done(Launch)} == {TOKEN}
    assert the_machine(world).is_launched


def test_the_token_is_kept_across_restarts():
    world = new()
    world.launch_problems = [Problem(ProblemKind.FAILED, "no", keeps_token=True)] * 12
    run_with_restarts(world, 200)

    assert [launch.request.token for launch in world.done(Launch)] == [TOKEN] * 13
    assert len(world.cloud) == 1


@pytest.mark.parametrize("kind", [ProblemKind.FAILED, ProblemKind.INSUFFICIENT_CAPACITY])
def test_a_long_launch_error_keeps_its_code_and_its_remedy(kind):
    code, remedy = "ec2:CreateFleet: VcpuLimitExceeded", "request a higher EC2 quota"
    world = new()
    world.launch_problems = [Problem(kind, f"{code}: {'detail ' * 200}; {remedy}")]
    world.settle(MACHINE)
    message = world.events()[0].message

    assert code in message
    assert remedy in message
    assert len(message) < 400


@pytest.mark.parametrize(("scheme", "is_named"), [("aws", True), ("sim", False)])
def test_a_registration_timeout_on_aws_names_the_access_entry(scheme, is_named):
    waiting = machine(provider_id=f"{scheme}:///z/i-1", node_name="", conditions=LAUNCHED)
    world = World(waiting, identity=changed(builders.IDENTITY, scheme=scheme))
    world.run(MACHINE, for_s=900, tick_s=300)

    assert ("access entry" in world.events("NeverRegistered")[0].message) is is_named
