"""Tests for the search that makes room."""

import pytest
from msgspec.structs import replace

from tests.support.builders import pdb, with_budgets
from tests.support.engine.states import instance_type
from tests.support.policy.priced_cluster import (
    LARGE,
    consolidate,
    consolidate_two_nodes,
    consolidating_pool,
    consolidating_provisioner,
    disrupted_nodes,
    get_verdict,
    make_context,
    node,
    replacement_types,
)
from tests.support.policy.ready_pods import patch, ready
from tests.support.policy.rolling_replacement import due_node
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.policy.consolidation.search import Search
from unmoor.policy.consolidation.trial_history import TrialHistory
from unmoor.policy.consolidation.trials import suggest
from unmoor.policy.holds.types import HoldContext
from unmoor.steps.verdict import Method, Reason

ON = Settings(eviction_cost_s=60)
TWO, FOUR = (
    instance_type(f"c{cpu}", cpu=cpu, pods=100, price=cpu / 10, capacity_types=(names.ON_DEMAND,))
    for cpu in (2, 4)
)


def search(*extra, settings=ON, small_pods=1, types=(TWO, FOUR), **changes):
    """Only node a can go, and only if the pods of "web" move from b to c first."""
    objects = {
        "nodes": (*node("a", TWO), *node("b", FOUR), *node("c", FOUR)),
        "large": (
            ready("big-1", "a", "1900m"),
            ready("db-1", "b", "2"),
            ready("cache-1", "c", "2100m"),
        ),
        "web": tuple(ready(f"web-{n}", "b", "100m") for n in range(small_pods)),
        "sibling": ready("web-9", "c", "100m"),
    }
    return consolidate(*(objects | changes).values(), *extra, types=types, settings=settings)


def list_displaced(proposal):
    drains = proposal.command.partial_drains if proposal.command else ()
    return [pod for drain in drains for pod in drain.pods]


def test_a_small_pod_leaves_a_node_that_stays_so_that_a_large_one_fits():
    proposal = search()

    assert (disrupted_nodes(proposal), replacement_types(proposal)) == (["a"], [])
    assert list_displaced(proposal) == ["shop/web-0"]
    assert [*proposal.command.plan.placements.values()] == ["c", "b"]
    assert search() == proposal


def test_a_node_that_cannot_be_removed_can_still_make_room():
    pinned = patch(ready("agent-1", "b", "0"), spec={"nodeSelector": {"disk": "fast"}})
    nodes = (*node("a", TWO), *node("b", FOUR, labels={"disk": "fast"}), *node("c", FOUR))

    assert list_displaced(search(pinned, nodes=nodes)) == ["shop/web-0"]


@pytest.mark.parametrize(("small_pods", "displaced"), [(3, 3), (4, 0)])
def test_at_most_three_pods_leave_a_node(small_pods, displaced):
    assert len(list_displaced(search(small_pods=small_pods))) == displaced


@pytest.mark.parametrize(
    "changes",
    [
        {"settings": replace(ON, repack=False)},
        {"settings": replace(ON, consolidation_order="fewest-pods")},
        {"settings": replace(ON, repack=True), "pool": consolidating_provisioner()},
        {"pool": with_budgets(consolidating_pool(), "1")},
        {"sibling": ready("other-1", "c", "100m")},
    ],
    ids=["no repack", "fixed order", "Provisioner", "budget of one", "single replica"],
)
def test_no_room_is_made(changes):
    assert list_displaced(search(**changes)) == []


def test_the_engine_rejects_a_trial_that_breaks_a_constraint_which_the_arrays_lack():
    def with_port(pod):
        ports = [{"containerPort": 80, "hostPort": 80}]
        container = {"name": "main", "ports": ports, "resources": {"requests": {"cpu": "100m"}}}
        return patch(pod, spec={"containers": [container]})

    proposal = search(with_port(ready("proxy-1", "c")), web=with_port(ready("web-0", "b")))

    assert proposal.command is None
    assert get_verdict(proposal, "a").reason is Reason.NOT_CHEAPER


def test_a_single_replacement_keeps_its_choice_of_types_and_zones():
    proposal = consolidate(node("a"), ready("web-1", "a"), settings=ON)

    assert replacement_types(proposal) == [("small", "medium")]
    assert proposal.command.replacements[0].requirements.get(names.ZONE).only_value is None


def test_pods_that_may_use_spot_get_a_spot_node_of_their_own():
    spot = instance_type("spot", cpu=2, pods=100, price=0.03, capacity_types=(names.SPOT,))
    selector = {"nodeSelector": {names.CAPACITY_TYPE: names.ON_DEMAND}}
    pods = [ready(f"web-{n}", "a", "450m") for n in range(4)]
    pods += [patch(ready(f"db-{n}", "a", "450m"), spec=selector) for n in range(4)]
    both = {"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.SPOT, names.ON_DEMAND]}
    pool = consolidating_pool(requirements=[both])

    proposal = consolidate(pool, node("a", FOUR), *pods, types=(TWO, FOUR, spot), settings=ON)

    assert replacement_types(proposal) == [("c2",), ("spot",)]


def test_the_minimum_saving_of_a_repack_does_not_make_a_deletion_cheaper():
    settings = Settings(repack_min_saving_per_pod=0.0)
    costly = replace(settings, eviction_cost_s=3.6e6)
    pool = with_budgets(consolidating_pool(), "1")

    assert consolidate_two_nodes(pool, settings=settings).command
    assert not consolidate_two_nodes(pool, settings=costly).command


@pytest.mark.parametrize(("budget", "removed"), [("100%", 24), ("9", 9)])
def test_trials_are_joined_up_to_the_budget_and_the_size_of_a_wave(budget, removed):
    nodes = [(*node(f"n{i}", FOUR), ready(f"app{i}-1", f"n{i}", "500m")) for i in range(160)]
    pool = with_budgets(consolidating_pool(), budget)

    assert len(disrupted_nodes(consolidate(pool, *nodes, types=(FOUR,)))) == removed


def selecting(pod, key, value):
    return patch(pod, spec={"nodeSelector": {key: value}})


def with_types(name, *types, **fields):
    allowed = {"key": names.INSTANCE_TYPE, "operator": "In", "values": [it.name for it in types]}
    return consolidating_pool(name, requirements=[allowed], **fields)


def test_the_cheap_types_of_another_pool_do_not_keep_a_pod_from_getting_room():
    cheap = instance_type("cheap", cpu=2, pods=100, price=0.001, capacity_types=(names.ON_DEMAND,))
    taint = {"key": "batch", "effect": "NoSchedule"}
    pools = with_types("default", TWO, FOUR), with_types("batch", cheap, taints=[taint])
    worker = patch(ready("worker-1", "d", "1500m"), spec={"tolerations": [taint]})
    batch = (*node("d", cheap, node_pool="batch"), selecting(worker, names.NODE_POOL, "batch"))

    assert list_displaced(search(pools, batch, types=(TWO, FOUR, cheap))) == ["shop/web-0"]


def run_trials(node_names, *objects, types):
    """Return the removal of the trials alone, which the lookahead might otherwise replace."""
    ctx = make_context(*objects, types=types, settings=ON)
    holds = HoldContext(ctx.view, ctx.moment)
    candidates = [holds.to_candidate(ctx.view.node(name)) for name in node_names]
    queue = Search(ctx)
    return queue.run(suggest(ctx, queue, candidates, (), TrialHistory()))


def choose_node(*extra):
    """Run the trials on the nodes a and b, of which the budget lets only one go."""
    nodes = [node(name, FOUR) for name in "ab"]
    kept = node("c", FOUR, annotations={names.DO_NOT_DISRUPT: "true"})
    pool = with_budgets(consolidating_pool(), "1")
    return [c.node.name for c in run_trials("ab", pool, *nodes, kept, *extra, types=(FOUR,)).nodes]


@pytest.mark.parametrize(("replicated", "removed"), [(3, "b"), (5, "a")])
def test_a_single_replica_counts_twice_in_the_ranking(replicated, removed):
    singles = [ready(f"{app}-1", "a", "100m") for app in ("db", "cache")]
    replicas = [ready(f"app{n}-{on}", on, "100m") for n in range(replicated) for on in "bc"]

    assert choose_node(*singles, *replicas) == [removed]


@pytest.mark.parametrize(("slow", "quick"), ["ab", "ba"])
def test_a_node_whose_drain_would_wait_for_a_pdb_goes_after_one_that_would_not(slow, quick):
    pods = [ready(f"{app}-{n}", on, "100m") for app in "ab" for n, on in enumerate((app, app, "c"))]
    pdbs = [pdb(app, allowed=n, selector={"app": app}) for app, n in ((slow, 1), (quick, 2))]

    assert choose_node(*pods, *pdbs) == [quick]


@pytest.mark.parametrize("launches", [False, True])
def test_a_joined_trial_goes_ahead_without_the_node_that_fails_verification(launches):
    """The pod of the best node could only return to a drifted one, which the trials do not know."""
    old, claim = due_node("old", Method.DRIFT)
    old = patch(old, metadata={"labels": old.metadata.labels | {"disk": "fast"}})
    held = (old, claim, patch(ready("api-1", "old", "100m"), spec={"schedulerName": "custom"}))
    costly = instance_type("costly", cpu=2, pods=100, price=2.0)
    best = (*node("best", costly), selecting(ready("db-1", "best", "100m"), "disk", "fast"))
    rest = [f"n{index}" for index in range(8)]
    pods = [selecting(ready(f"{on}-1", on, "1500m"), names.INSTANCE_TYPE, TWO.name) for on in rest]
    protected = {names.DO_NOT_DISRUPT: "true"}
    spare = [] if launches else [node(f"spare-{on}", TWO, annotations=protected) for on in rest]
    nodes = [node(name, FOUR) for name in rest]
    pool = with_budgets(consolidating_pool(), "100%")

    removal = run_trials(
        ["best", *rest], pool, held, best, *nodes, *pods, *spare, types=(TWO, FOUR, LARGE, costly)
    )

    assert sorted(candidate.node.name for candidate in removal.nodes) == rest
    assert len(removal.plan.node_claims) == len(rest) * launches


def test_a_pod_that_can_run_nowhere_else_does_not_hide_one_that_can_make_room():
    pinned = [selecting(ready(f"pinned-{on}", on, "50m"), names.HOSTNAME, on) for on in "bc"]
    large = (ready("big-1", "a", "1900m"), ready("db-1", "b", "1900m"), ready("cache-1", "c", "3"))

    assert list_displaced(search(*pinned, large=large)) == ["shop/web-0"]


def test_a_costly_node_that_fails_every_verification_leaves_attempts_for_the_others():
    """The trials do not know that the other pods keep its pod off their nodes."""
    term = {"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": names.HOSTNAME}
    rule = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    costly, rest = instance_type("costly", cpu=2, pods=100, price=20.0), [*"abcdefghijkl"]
    db = selecting(ready("db-1", "best", "100m"), names.INSTANCE_TYPE, FOUR.name)
    pods = [patch(ready(f"{on}-1", on, "100m"), spec={"affinity": rule}) for on in rest]
    nodes = [node("best", costly), *(node(name, FOUR) for name in rest)]
    pool = with_budgets(with_types("default", costly), "3")

    removal = run_trials(["best", *rest], pool, *nodes, db, *pods, types=(FOUR, costly))

    assert "best" not in [candidate.node.name for candidate in removal.nodes]


def test_replicas_with_zonal_affinity_to_each_other_get_a_replacement_in_their_zone():
    """A trial that used the free room of the other zone would fail its verification."""
    term = {"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": names.ZONE}
    rule = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    pods = [patch(ready(f"db-{on}", on, "1500m"), spec={"affinity": rule}) for on in "ab"]
    elsewhere = node("c", FOUR, labels={names.ZONE: "test-zone-2"})

    removal = run_trials("a", node("a", FOUR), node("b", TWO), elsewhere, *pods, types=(TWO, FOUR))

    [replacement] = removal.plan.node_claims
    assert replacement.instance_types == (TWO.name,)
    assert replacement.requirements.get(names.ZONE).only_value == "test-zone-1"
