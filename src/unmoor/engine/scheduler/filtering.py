"""What does each node have against a pod? The oracle is asked once per equivalence class of nodes.

Nodes are equivalent for a pod when they agree in all that ``oracle.standing_refusals`` reads.

Must not: have a scheduling rule of its own.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import partial
from itertools import compress
from typing import TypeAlias, TypeVar

from unmoor.engine import judge, oracle
from unmoor.engine.company import Company, company_of, counts_for
from unmoor.engine.held import collisions
from unmoor.engine.refusal import Refusal
from unmoor.engine.scheduler.floor import Floor, Site
from unmoor.engine.wish import Spread, Wish

T = TypeVar("T")
Column: TypeAlias = Sequence[Hashable]
"""One property of each node, in the order of the nodes."""


def refusals_of(wish: Wish, floor: Floor) -> list[tuple[Refusal, ...]]:
    """Return the refusals of each node of the floor, in its order; () where the pod may run.

    Constraints and resource names are exact. The wording may be that of an equivalent node.
    """
    sites = list(floor.sites.values())
    company = _company(wish, floor)
    columns = [floor.alike(judge.labels_looked_at(wish)), *_topology_columns(company, floor)]
    columns.append([site.is_overcommitted and site.name for site in sites])
    for name, amount in wish.requests.items():
        columns.append([site.free.get(name, 0) < amount for site in sites])
    if wish.held:
        columns.append([tuple(collisions(wish.held, site.held)) for site in sites])
    if wish.needs:
        attach = partial(judge.attach_refusals, wish.needs)
        columns.append([attach(site.attached, site.place.volume_room) for site in sites])
    return per_class(sites, columns, partial(oracle.standing_refusals, wish, company))


def per_class(
    sites: Sequence[Site], columns: Iterable[Column], ask: Callable[[Site], T]
) -> list[T]:
    """Return ``ask`` of each site, called once for all sites that agree in every column."""
    classes = list(zip(*columns, strict=True))
    answers = {key: ask(site) for key, site in dict(zip(classes, sites, strict=True)).items()}
    return [answers[key] for key in classes]


def _topology_columns(company: Company, floor: Floor) -> Iterator[Column]:
    """Of each constraint, the pods in the node's domain; None for a node without the label."""
    counts = [(spread.key, count) for spread, count in company.spreads]
    counts += [(term.key, count) for group in company.near for term, count in group]
    for key, count in (*counts, *company.apart):
        pods = count.certain
        yield [None if domain is None else pods.get(domain, 0) for domain in floor.values(key)]


def _company(wish: Wish, floor: Floor) -> Company:
    """Count on the nodes with a pod that matters; the others only add empty domains."""
    sites = list(floor.sites.values())
    if any(need.is_exclusive for need in wish.needs):
        return company_of(wish, floor.view, sites, {})
    selections = [one.selection for one in wish.spreads]
    selections += [term.selection for group in (*wish.near, wish.apart) for term in group]
    occupied = {name for one in selections for name in floor.count(one, with_leaving=True)}
    occupied.update(name for _, nodes in floor.guards.selecting(wish.pod) for name in nodes)
    company = company_of(wish, floor.view, [floor.sites[name] for name in sorted(occupied)], {})
    for spread, count in company.spreads:
        keys = {spread.key, *(one.key for one in wish.spreads if one.is_hard)}
        columns: list[Column] = [floor.alike(judge.labels_looked_at(wish))]
        columns += [[one is None for one in floor.values(key)] for key in sorted(keys)]
        eligible = per_class(sites, columns, partial(_is_eligible, wish, spread, keys))
        domains = compress(floor.values(spread.key), eligible)
        count.domains.update(one for one in domains if one is not None)
    return company


def _is_eligible(wish: Wish, spread: Spread, keys: set[str], site: Site) -> bool:
    return keys <= site.labels.keys() and counts_for(wish, spread, site)
