"""The phase of the deleted node ``a``, by the state of its instance and of its volume."""

from tests.support import builders
from tests.support.builders import at, moment, node
from tests.support.lifecycle.lost_node import ATTACHMENT, VOLUME, lost_node
from tests.support.policy.tables import (
    TOLERATING,
    ago,
    build_view,
    claim_with_period,
    command,
    draining,
    edit,
    mounting,
    pending,
    replica,
    replica_set,
    row,
    table,
    terminating,
    volume_claim,
)
from unmoor.drain.evictions.eviction import Memory
from unmoor.lifecycle.termination import controller, node_phase, volume_detach
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceState
from unmoor.model.core import taint
from unmoor.model.moment import HOUR
from unmoor.model.state.observations import Observation, Problem, ProblemKind, QueryKind
from unmoor.steps.effects import Delete, Patch

INSTANCE = node().provider_id
CORDONED = {
    "deleted_at": ago(60),
    "is_cordoned": True,
    "taints": (taint.KARPENTER_DISRUPTED,),
    "labels": {names.EXCLUDE_FROM_LOAD_BALANCERS: "karpenter"},
}
ACCEPTED = {(QueryKind.TERMINATION, INSTANCE): Observation(moment(-5), result=True)}
MISSING = {
    (QueryKind.INSTANCE, INSTANCE): Observation(moment(), problem=Problem(ProblemKind.NOT_FOUND))
}
TAINTING = {"unmoor.outOfService": "true"}
DATA = mounting()


def instance(state):
    return {
        (QueryKind.INSTANCE, INSTANCE): Observation(
            moment(), builders.instance(state=InstanceState[state])
        )
    }


def arguments(objects, options):
    observed = {(QueryKind.PODS, "a"): Observation(moment(), None)} | options.get("seen", {})
    view = build_view([lost_node(**CORDONED), objects], options | {"seen": observed})
    memory = Memory(
        node_uid="uid-node-a", cordoned_at=moment(-60).mono, **options.get("memory", {})
    )
    return view, "a", memory, moment()


@table(
    row("a pod is left", "DrainingNode", replica()),
    row("drained", "TerminatingNode"),
    row(
        "a volume is attached", "AwaitingDetach", VOLUME, memory={"detaching_at": moment(-359).mono}
    ),
    row("for six minutes", "TerminatingNode", VOLUME, memory={"detaching_at": moment(-360).mono}),
    row("to a running instance", "AwaitingDetach", VOLUME, seen=instance("RUNNING")),
    row("a stopped one cannot unmount it", "TerminatingNode", VOLUME, seen=instance("STOPPED")),
    row(
        "but has done so",
        "AwaitingDetach",
        VOLUME,
        edit(lost_node(**CORDONED), status={"volumesInUse": []}),
        seen=instance("STOPPED"),
    ),
    row(
        "or it is being detached",
        "AwaitingDetach",
        VOLUME,
        edit(ATTACHMENT, metadata={"deletionTimestamp": at(0)}),
        seen=instance("STOPPED"),
    ),
    row(
        "or the taint will free it",
        "AwaitingDetach",
        VOLUME,
        seen=instance("STOPPED"),
        settings=TAINTING,
    ),
    row("terminating", "RemovingNodeFinalizer", seen=ACCEPTED, settings=TAINTING),
    row(
        "with a pod",
        "AwaitingShutdown",
        builders.daemon_pod(),
        replica(phase="Failed"),
        seen=ACCEPTED,
    ),
    row(
        "until it is gone",
        "RemovingNodeFinalizer",
        builders.daemon_pod(),
        seen=ACCEPTED | instance("TERMINATED"),
    ),
    row("with a volume", "AwaitingOutOfService", VOLUME, seen=ACCEPTED, settings=TAINTING),
    row(
        "that no pod waits for",
        "RemovingNodeFinalizer",
        VOLUME,
        volume_claim(mode="ReadWriteMany", volumeName="pv"),
        seen=ACCEPTED,
        settings=TAINTING,
    ),
    row("gone", "InstanceGone", VOLUME, seen=instance("TERMINATED")),
    row(
        "before the taint",
        "AwaitingOutOfService",
        VOLUME,
        seen=instance("TERMINATED"),
        settings=TAINTING,
    ),
    row(
        "for six minutes at most",
        "InstanceGone",
        VOLUME,
        seen=instance("TERMINATED"),
        settings=TAINTING,
        memory={"instance_gone_at": moment(-360).mono},
    ),
    row("not found, which proves nothing", "InstanceGone", VOLUME, seen=MISSING, settings=TAINTING),
    row(
        "except with fencing",
        "AwaitingOutOfService",
        VOLUME,
        seen=MISSING,
        settings=TAINTING,
        identity={"has_fencing": True},
    ),
)
def test_the_phase(objects, options, expected):
    assert type(node_phase.determine_phase(*arguments(objects, options))).__name__ == expected


@table(
    row("its pod has left", True),
    row("it is detached", False, edit(ATTACHMENT, status={"attached": False})),
    row("it is inline", False, edit(ATTACHMENT, spec={"source": {}}), volume_claim()),
    row("a DaemonSet uses it", False, replica(kind="DaemonSet", spec=DATA)),
    row("or another volume", True, replica(kind="DaemonSet", spec={"volumes": [{"name": "tmp"}]})),
    row("a pod that has returned", False, replica(spec=DATA | TOLERATING)),
    row("which terminates", True, terminating("web-0", spec=DATA | TOLERATING)),
    row("or has finished", True, replica(spec=DATA | TOLERATING, phase="Failed")),
    row("any other pod", True, replica(spec=DATA)),
    row(
        "both single-node modes",
        True,
        edit(VOLUME[2], spec={"accessModes": ["ReadWriteOnce", "ReadWriteOncePod"]}),
    ),
)
def test_whether_a_volume_must_detach_first(objects, options, expected):
    view = build_view([VOLUME, objects], options)

    assert bool(volume_detach.pending_volumes(view, view.node("a"))) == expected


BEGUN = {names.DRAINING: "now"}


@table(
    row("from the deletion", (HOUR - 60, 1800)),
    row(
        "from the start of the drain",
        (HOUR - 600, 1800),
        node(disruption="now", deleted_at=ago(60), annotations=BEGUN),
    ),
    row(
        "unless the setting is earlier",
        (540, 1800),
        node(disruption="now", deleted_at=ago(60), annotations=BEGUN),
        settings={"unmoor.drainDeadline": "10m"},
    ),
    row(
        "its own command has deleted it",
        (540, 300),
        node(disruption="now", deleted_at=ago(60), annotations={names.DELETED_BY: "now"}),
        settings={"unmoor.drainDeadline": "10m"},
    ),
)
def test_the_deadline_and_what_a_grace_period_may_claim_of_it(objects, options, expected):
    view = build_view([draining(deleted_at=ago(60)), claim_with_period("1h"), objects], options)

    deadline = node_phase.get_drain_options(view, view.node("a")).deadline

    assert (deadline.get_remaining_s(at(0)), deadline.max_grace_s) == expected


LAST = [replica(), replica_set(2), pending()]
WAITS = {"seen": instance("TERMINATED"), "settings": TAINTING}


@table(
    row("its claim is deleted with it", ["m-a"], replica()),
    row("but not another controller's", [], replica(), builders.node_claim(is_ours=False)),
    row(
        "a dead node is cordoned for the taint",
        ["a"],
        VOLUME,
        lost_node(deleted_at=at(0)),
        builders.node_claim(deleted_at=at(0)),
        **WAITS,
    ),
    row("a drain before the deletion is announced", ["a"], LAST, draining(annotations=BEGUN)),
    row(
        "unless it was uncordoned",
        [],
        LAST,
        command(),
        node(annotations=BEGUN | {names.DISRUPTION: "now"}),
    ),
    row("a cordoned one only loses its claim", ["m-a"], VOLUME, **WAITS),
)
def test_which_objects_a_step_writes(objects, options, expected):
    step = controller.reconcile(*arguments(objects, options))

    writes = (effect for effect in step.effects if isinstance(effect, Delete | Patch))
    assert sorted({effect.ref.name for effect in writes}) == expected
