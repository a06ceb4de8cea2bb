"""Single steps of the reconcilers that run only beside Karpenter."""

from tests.support import builders
from tests.support.builders import at, condition, moment, node, pdb
from tests.support.policy.hold_stages import StagedCluster
from tests.support.policy.tables import (
    OLD_S,
    OPT_OUT,
    TOLERATING,
    Like,
    build_view,
    claim_with_period,
    command,
    draining,
    edit,
    host,
    local_service,
    named,
    pending,
    pool,
    replica,
    replica_set,
    row,
    table,
    unready,
)
from unmoor.drain.evictions.eviction import Memory
from unmoor.drain.facts import load_balancers
from unmoor.lifecycle.beside import drain, pools, prices
from unmoor.model import names
from unmoor.model.cloudprovider.overlays import KARPENTER_BOOK
from unmoor.model.cloudprovider.price_status import PriceStatus
from unmoor.model.core import taint
from unmoor.model.karpenter.node_overlay import NodeOverlay
from unmoor.model.moment import HOUR
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.steps.effects import Delete, Evict, Patch, Publish

ADOPTED = edit(
    StagedCluster("beside").build_view().node_pool("default"),
    status={"conditions": [condition("Ready")]},
)
BESIDE = {"is_beside": True}
FORBIDDEN = BESIDE | {"is_surge_forbidden": True}
WEB = replica()
LAST = [replica("db-0"), replica_set(2, "db"), pending("db-1")]
EXCLUDED = {names.EXCLUDE_FROM_LOAD_BALANCERS: names.DRAIN_SIGNAL_VALUE}
CONCURRENT = {"is_concurrent": True, "moved_pods": 1}


def annotated(**changes):
    """Return the adopted pool, with annotations by their names in ``names``."""
    annotations = ADOPTED.metadata.annotations | {getattr(names, k): v for k, v in changes.items()}
    return edit(ADOPTED, metadata={"annotations": {k: v for k, v in annotations.items() if v}})


def list_events(step):
    return [effect.reason for effect in step.effects if isinstance(effect, Publish)]


@table(
    row("a healthy pool", [], ADOPTED),
    row("one that is not adopted", [], pool(), identity=FORBIDDEN),
    row("half of a handover", ["HandoverIncomplete"], annotated(ADOPTED=None)),
    row("not Ready", ["ReplacementsBlocked"], edit(ADOPTED, status={"conditions": []})),
    row("no permission to surge", ["SurgeNotPermitted"], ADOPTED, identity=FORBIDDEN),
    row(
        "which an observer does not need", [], ADOPTED, identity=FORBIDDEN | {"is_observing": True}
    ),
    row(
        "nor a pool without surges",
        [],
        ADOPTED,
        identity=FORBIDDEN,
        settings={"unmoor.surge": "annotated"},
    ),
    row(
        "and which the setting reports itself",
        [],
        ADOPTED,
        identity=FORBIDDEN,
        settings={"unmoor.surge": "all"},
    ),
)
def test_the_problem_of_a_pool_is_reported_after_15_seconds(objects, options, expected):
    view = build_view(objects, {"identity": BESIDE} | options)

    first = pools.reconcile(view, "default", None, moment())
    second = pools.reconcile(view, "default", first.memory, moment(15))

    assert (list_events(first), list_events(second)) == ([], expected)
    assert first.wake_at == second.memory == (moment(15).mono if expected else None)
    assert all(verdict.is_warning for verdict in second.verdicts)


def priced(**status):
    return {
        (QueryKind.PRICES, ""): Observation(moment(), PriceStatus(**{"source": "aws"} | status))
    }


FAILING = priced(problem="denied")
CANNOT_READ = [Like("cannot read prices (denied)", without="apply until", is_warning=True)]
ONLY_DEFAULT = [{"key": names.NODE_POOL, "operator": "In", "values": ["default"]}]
OVERLAY = named(
    NodeOverlay,
    "half",
    {"requirements": ONLY_DEFAULT, "priceAdjustment": "-50%"},
    {"conditions": [condition("Ready")]},
    namespace="",
)
UNEVEN = [ADOPTED, pool(name="batch"), OVERLAY]
OBSERVER = BESIDE | {"is_observing": True}


@table(
    row("no prices yet", [], ADOPTED),
    row("real prices", [], ADOPTED, seen=priced()),
    row("estimates that the pool does not use", [], ADOPTED, seen=priced(has_estimates=True)),
    row("they cannot be read", CANNOT_READ, ADOPTED, seen=FAILING),
    row(
        "the last ones still apply",
        [Like("apply until 2024-05-01T13:00:00Z")],
        ADOPTED,
        seen=priced(problem="denied", valid_until=at(HOUR)),
    ),
    row("a pool of Karpenter's", [], pool(), seen=FAILING),
    row("which is observed", CANNOT_READ, pool({names.OBSERVE: "true"}), seen=FAILING),
    row("or has an observer", CANNOT_READ, pool(), seen=FAILING, identity=OBSERVER),
    row("an observer leaves an adopted pool", [], ADOPTED, seen=FAILING, identity=OBSERVER),
    row(
        "Karpenter's metrics mix overlays",
        [Like("NodeOverlay half", is_warning=True)],
        UNEVEN,
        seen=priced(source=KARPENTER_BOOK),
    ),
    row("other prices do not", [], UNEVEN, seen=priced()),
)
def test_a_warning_about_prices_is_repeated_every_half_hour(objects, options, expected):
    view = build_view(objects, {"identity": BESIDE} | options)

    first = prices.reconcile(view, "", None, moment())
    early = prices.reconcile(view, "", first.memory, moment(1799))
    late = prices.reconcile(view, "", early.memory, moment(1800))

    assert [[*step.effects] for step in (first, early, late)] == [expected, [], expected]
    assert early.wake_at == (moment(1800).mono if expected else None)


def chosen(name="a", *, is_announced=True, period="", deleted_at=None, **fields):
    """Return a node that the command ``now`` has tainted, and its NodeClaim."""
    taints = (taint.DISRUPTED, taint.DRAIN_SIGNAL) if is_announced else (taint.DISRUPTED,)
    annotations = {names.DISRUPTION: "now"} | fields.pop("annotations", {})
    labels = EXCLUDED if is_announced else {}
    own = node(name, taints=taints, labels=labels, annotations=annotations, is_ours=False, **fields)
    claim = claim_with_period(
        period, f"m-{name}", node_name=name, is_ours=False, deleted_at=deleted_at
    )
    return [own, claim]


def running(phase="Deleting", **fields):
    return command(phase, spec=CONCURRENT, **fields)


PAUSED = {names.PAUSED: "true"}
OTHERS = [f"n{index}" for index in range(10)]
ELEVEN = [running(nodes=("a", *OTHERS)), [chosen(name, is_announced=False) for name in OTHERS]]
DELETED = chosen(deleted_at=at(0))
DUE = [chosen(period="20m"), replica(grace_s=600), pdb()]


@table(
    row("it is announced first", ["patch a"], WEB, chosen(is_announced=False)),
    row("unless it is paused", [], WEB, chosen(is_announced=False, annotations=PAUSED)),
    row("then its pods are evicted", ["evict web-0"], WEB),
    row("until a pause", [], WEB, chosen(annotations=PAUSED)),
    row("its claim is deleted last", ["delete m-a"]),
    row("but not during a pause", [], chosen(annotations=PAUSED)),
    row("nothing happens before validation", [], WEB, running("Launching")),
    row("or after a cancellation", [], WEB, DELETED, running("Cancelled")),
    row("a pod is due despite its PDB", ["delete m-a"], DUE),
    row("but a neighbour must wait", ["evict web-0"], DUE, LAST),
    row("it was deleted with its pods", ["DeletedBeforeDrain"], WEB, DELETED),
    row("with only one that may return", [], replica(spec=TOLERATING), DELETED),
    row(
        "beside another",
        ["DeletedBeforeDrain"],
        replica(spec=TOLERATING),
        replica("api-0"),
        DELETED,
    ),
    row("or before validation", ["DeletedBeforeDrain"], DELETED, running("Launching")),
    row("with an unready pod", ["DeletedBeforeDrain"], unready("web-0"), DELETED),
    row("which a repair leaves", [], unready("web-0"), DELETED, running(method="repair")),
    row("unlike a ready one", ["DeletedBeforeDrain"], WEB, DELETED, running(method="repair")),
    row(
        "ten nodes start by themselves",
        ["patch a"],
        ELEVEN,
        running(nodes=("a", *OTHERS[:9])),
        chosen(is_announced=False),
    ),
    row(
        "the first of eleven starts all",
        [f"patch {name}" for name in ("a", *OTHERS)],
        ELEVEN,
        chosen(is_announced=False),
    ),
    row(
        "except those that are held or deleted",
        [*(f"patch {name}" for name in OTHERS[2:]), "evict web-0"],
        WEB,
        ELEVEN,
        chosen("n0", is_announced=False, annotations=PAUSED),
        chosen("n1", is_announced=False, deleted_at=at(0)),
    ),
    row(
        "or none if one was uncordoned",
        [],
        ELEVEN,
        chosen(is_announced=False),
        node("n0", annotations={names.DISRUPTION: "now"}, is_ours=False),
    ),
    row("any other starts none", [], ELEVEN, key="n0"),
    row(
        "unless the first is deleted",
        [f"patch {name}" for name in OTHERS],
        ELEVEN,
        DELETED,
        key="n0",
    ),
)
def test_a_step_of_the_drain(objects, options, expected):
    listed = {(QueryKind.PODS, "a"): Observation(moment(), None)}
    settings = {"unmoor.requireKarpenterLease": "false"}
    cluster = [ADOPTED, chosen(), running(), objects]
    view = build_view(cluster, {"identity": BESIDE, "seen": listed, "settings": settings})
    memory = Memory(node_uid="uid-node-a", cordoned_at=moment(-60).mono)

    step = drain.reconcile(view, options.get("key", "a"), memory, moment())

    writes = (effect for effect in step.effects if isinstance(effect, Delete | Evict | Patch))
    found = [f"{type(effect).__name__.lower()} {effect.ref.name}" for effect in writes]
    assert (
        found + [event for event in list_events(step) if event == "DeletedBeforeDrain"] == expected
    )


def ingress(build=replica, index=0, **fields):
    return build(f"web-{index}", kind="DaemonSet", **fields)


@table(
    row("its pod on the replacement is not ready", True),
    row("it is ready", False, ingress(index=1)),
    row("but its node is new", True, ingress(index=1), draining(), host("b", since_s=179)),
    row(
        "while another node serves",
        False,
        ingress(index=1),
        draining(),
        host("b", since_s=179),
        ingress(index=2, on="c"),
        host("c"),
    ),
    row(
        "another DaemonSet is not",
        False,
        ingress(index=1),
        unready("logs-1", kind="DaemonSet"),
        unready("bare-1", owners=()),
    ),
    row("it did not serve before", False, ingress(unready)),
    row("it has opted out", False, ingress(annotations=OPT_OUT)),
    row("the old node was excluded", False, node(labels=EXCLUDED)),
    row("or was about to be deleted", False, host("a", "True", OLD_S, names.TO_BE_DELETED)),
    row("no load balancer needs it", False, ingress(labels={})),
    row("a ReplicaSet has its floor", False, WEB, unready()),
)
def test_whether_a_replacement_awaits_a_daemon_set(objects, options, expected):
    view = build_view(
        [local_service(), ingress(), ingress(unready, 1), builders.daemon_pod(), objects], options
    )

    old, new = [view.node("a")], view.node("b")

    found = load_balancers.list_unready_daemon_sets(view, old, new, builders.moment())

    assert any(found) == expected
