"""The child process that computes a plan, so that planning never holds the controller's GIL.

It reads a pickled view from stdin, and writes progress lines to stderr and the page to stdout.
"""

import pickle
import sys
from collections.abc import Iterator
from itertools import islice
from typing import IO, Any

import msgspec
from msgspec.structs import replace

from unmoor.analysis.rollout.failures import correct_plan
from unmoor.model import names
from unmoor.model.core.meta import with_annotations, with_meta
from unmoor.model.formatting import format_names
from unmoor.model.handover import ZERO_BUDGET, get_new_marks
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.node_pool import Budget, NodePool, with_disruption
from unmoor.model.kinds import KINDS, NODE_POOLS, PODS, for_api
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.pause import has_observe_annotation
from unmoor.model.state.snapshot import View
from unmoor.policy.cost import estimated_prices
from unmoor.policy.modes import preconditions
from unmoor.policy.modes.permission import is_handed_over
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Undecodable

# The controller imports this module too, and does not need the planner.
lazy from unmoor.analysis.mistakes.objects import describe_mistakes
lazy from unmoor.analysis.plan.build import draft_plan
lazy from unmoor.analysis.plan.planner import PlanScope
lazy from unmoor.reports.plan_estimates import complete_plan
lazy from unmoor.reports.render.page import render_page
lazy from unmoor.snapshot.loader import with_rare_gc

BATCH_SIZE = 50
"""The controller pickles this many objects at a time, and runs its other tasks in between."""

Observed = tuple[QueryKind, str, Observation[Any]]


def encode_input(view: View, moment: Moment, prices: str, extra: list[Observed]) -> Iterator[bytes]:
    """Yield the worker's input in small pieces. ``extra`` replaces observations of the view."""
    yield pickle.dumps((view.settings, view.identity, moment, prices))
    entries = _list_entries(view, extra)
    while batch := list(islice(entries, BATCH_SIZE)):
        yield pickle.dumps(batch)
    yield pickle.dumps([])


def _list_entries(view: View, extra: list[Observed]) -> Iterator[tuple[Any, ...]]:
    pod_nodes = {
        key: node
        for node in view.nodes_with_unreadable_pods()
        for key, _ in view.unreadable_pods_on(node)
    }
    # A view holds every object as its v1 kind.
    for kind, resource in for_api(KarpenterApi.V1).items():
        yield from ((kind, obj) for obj in view.all(resource).values())
        for key, problem in view.decode_errors(resource).items():
            node = pod_nodes.get(key, "") if resource is PODS else ""
            yield kind, Undecodable(resource.ref(key[1], key[0]), "", problem, node=node)
    for query in QueryKind:
        yield from ((query, *entry) for entry in view.observations(query))
    yield from extra


def decode_input(stream: IO[bytes]) -> tuple[Store, Moment, str]:
    """Return the view, the moment and the name of the prices that ``encode_input`` was given."""
    settings, identity, moment, prices = pickle.load(stream)  # noqa: S301 - from the parent
    store = Store(settings, identity)
    while batch := pickle.load(stream):  # noqa: S301 - from the parent
        for kind, *values in batch:
            if isinstance(kind, QueryKind):
                store.record(kind, *values)
            elif isinstance(values[0], Undecodable):
                store.mark_undecodable(KINDS[kind], values[0])
            else:
                store.put(KINDS[kind], values[0])
    if identity.is_observing:
        _stop_observing(store)
    return store, moment, prices


def _stop_observing(store: Store) -> None:
    """Make the view that of a controller which acts on every pool, or its plan would be empty."""
    store.identity = replace(store.identity, is_observing=False)
    store.configure(replace(store.settings, require_karpenter_lease=False, apply_only=False))
    for pool in store.sorted(NODE_POOLS):
        _act_on(store, pool)


def include_observed(store: Store) -> tuple[str, ...]:
    """Plan the observed pools and methods too, since the page lists their commands above the plan.

    Return a caution that names them.
    """
    pools = [pool for pool in store.sorted(NODE_POOLS) if has_observe_annotation(pool)]
    if not (observed := [*(pool.display_name for pool in pools), *store.settings.observe]):
        return ()
    store.configure(replace(store.settings, observe=()))
    for pool in pools:
        _act_on(store, with_annotations(pool, {names.OBSERVE: names.FALSE}))
    return (f"unmoor only observes {format_names(observed)}, but this plan assumes that it acts",)


def _act_on(store: Store, pool: NodePool) -> None:
    if preconditions.check_disruption(store, pool) and not is_handed_over(pool):
        budgets = (*pool.spec.disruption.budgets, msgspec.convert(ZERO_BUDGET, Budget))
        marks = {names.ADOPTED: names.TRUE, **get_new_marks(pool.metadata.annotations)}
        pool = with_annotations(with_disruption(pool, budgets=budgets), marks)
    # The store would ignore an update with the same resourceVersion.
    store.put(NODE_POOLS, with_meta(pool, resource_version=""))


def describe_skipped_pools(view: View) -> tuple[str, ...]:
    """Return, for each pool that the plan leaves out, the cause and the remedy."""
    return tuple(
        filter(None, (preconditions.check_disruption(view, p) for p in view.sorted(NODE_POOLS)))
    )


def main() -> None:
    """Plan the view on stdin."""

    def report(text: str) -> None:
        sys.stderr.write(f"{text}\n")

    with with_rare_gc():
        view, moment, prices = decode_input(sys.stdin.buffer)
        notes = (*describe_mistakes(view), *include_observed(view), *describe_skipped_pools(view))
        # Further copies of the cluster would count against the controller's memory limit.
        draft = correct_plan(draft_plan(view, moment, PlanScope(), report))
        plan = complete_plan(draft, report, may_fork=False)
    source = f"cluster {view.identity.cluster}" if view.identity.cluster else "the live cluster"
    cautions = (*notes, *(plan.cautions or ()))
    plan = replace(plan, cautions=cautions, warnings=(*notes, *plan.warnings))
    if status := estimated_prices.get_status(view):
        prices = status.source
    sys.stdout.write(render_page(replace(plan, source=source, prices=prices)))


if __name__ == "__main__":
    main()
