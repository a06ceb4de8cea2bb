"""What does each node have against a pod? The oracle is asked once per equivalence class of nodes.

Nodes are equivalent for a pod when they agree in all that ``oracle.standing_refusals`` reads.
Whoever needs no reasons asks for ``takers``, which leaves nodes out as soon as one rule refuses.

Must not: have a scheduling rule of its own.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import TypeAlias, TypeVar

from unmoor.engine import judge, oracle
from unmoor.engine.company import Company, Count, company_of
from unmoor.engine.held import collisions
from unmoor.engine.refusal import Refusal
from unmoor.engine.scheduler.floor import Floor, Site
from unmoor.engine.selection import Term
from unmoor.engine.wish import Spread, Wish

T = TypeVar("T")
Column: TypeAlias = Sequence[Hashable]
"""One property of each node, in the order of the nodes."""


def refusals_of(wish: Wish, floor: Floor) -> list[tuple[Refusal, ...]]:
    """Return the refusals of each node of the floor, in its order; () where the pod may run.

    Constraints and resource names are exact. The wording may be that of an equivalent node.
    """
    sites = list(floor.sites.values())
    company = company_on(wish, floor)
    columns = [floor.alike(judge.labels_looked_at(wish)), *_topology_columns(company, sites)]
    columns.append([site.is_overcommitted and site.name for site in sites])
    for name, amount in wish.requests.items():
        columns.append([site.free.get(name, 0) < amount for site in sites])
    if wish.held:
        columns.append([tuple(collisions(wish.held, site.held)) for site in sites])
    if wish.needs:
        attach = partial(judge.attach_refusals, wish.needs)
        columns.append([attach(site.attached, site.place.volume_room) for site in sites])
    return per_class(sites, columns, partial(oracle.standing_refusals, wish, company))


def takers(wish: Wish, floor: Floor) -> list[Site]:
    """Return the nodes that have no refusal, in the order of the floor."""
    sites = [site for site in floor.suiting(wish) if not site.is_overcommitted]
    for name, amount in wish.requests.items():
        sites = [site for site in sites if site.free.get(name, 0) >= amount]
    if wish.held:
        sites = [site for site in sites if not collisions(wish.held, site.held)]
    if wish.needs:
        attach = partial(judge.attach_refusals, wish.needs)
        sites = [site for site in sites if not attach(site.attached, site.place.volume_room)]
    if not sites:
        return []
    company = company_on(wish, floor)
    ask = partial(oracle.standing_refusals, wish, company)
    if not (columns := list(_topology_columns(company, sites))):
        return [] if ask(sites[0]) else sites
    refusals = per_class(sites, columns, ask)
    return [site for site, against in zip(sites, refusals, strict=True) if not against]


def refusals_at(wish: Wish, floor: Floor, node: str) -> tuple[Refusal, ...]:
    """Return the refusals of one node."""
    return oracle.standing_refusals(wish, company_on(wish, floor), floor.sites[node])


def per_class(
    sites: Sequence[Site], columns: Iterable[Column], ask: Callable[[Site], T]
) -> list[T]:
    """Return ``ask`` of each site, called once for all sites that agree in every column."""
    classes = list(zip(*columns, strict=True))
    answers = {key: ask(site) for key, site in dict(zip(classes, sites, strict=True)).items()}
    return [answers[key] for key in classes]


def _topology_columns(company: Company, sites: Sequence[Site]) -> Iterator[Column]:
    """Of each constraint, the pods in the node's domain; None for a node without the label."""
    counts = [(spread.key, count) for spread, count in company.spreads]
    counts += [(term.key, count) for group in company.near for term, count in group]
    for key, count in (*counts, *company.apart):
        pods = count.certain
        domains = [site.labels.get(key) for site in sites]
        yield [None if domain is None else pods.get(domain, 0) for domain in domains]


def company_on(wish: Wish, floor: Floor) -> Company:
    """Return what ``company_of`` finds on all nodes, from the counts that the floor keeps."""
    if any(need.is_exclusive for need in wish.needs):
        return company_of(wish, floor.view, list(floor.sites.values()), {})

    def selected(key: str, *terms: Term) -> Count:
        pods = floor.count(*(one.selection for one in terms), with_leaving=True)
        return _counted(Count(), key, pods, floor)

    guarded: dict[str, Count] = {}
    for term, pods in floor.guards.selecting(wish.pod):
        _counted(guarded.setdefault(term.key, Count()), term.key, pods, floor)
    apart = [(term.key, selected(term.key, term)) for term in wish.apart]
    hard = [one.key for one in wish.spreads if one.is_hard]
    return Company(
        wish,
        tuple((one, _spread_count(wish, one, floor, hard)) for one in wish.spreads),
        tuple(tuple((term, selected(term.key, *group)) for term in group) for group in wish.near),
        (*apart, *((key, guarded[key]) for key in sorted(guarded))),
    )


def _counted(count: Count, key: str, pods: Mapping[str, int], floor: Floor) -> Count:
    """Add pods, given by node name, to the domains of their nodes."""
    for name, many in pods.items():
        if (domain := floor.sites[name].labels.get(key)) is not None:
            count.certain[domain] += many
    return count


def _spread_count(wish: Wish, spread: Spread, floor: Floor, keys: Iterable[str]) -> Count:
    count = Count()
    count.domains.update(floor.domains(wish, spread, keys).values())
    count.certain.update(pods_by_domain(wish, spread, floor, keys))
    return count


def pods_by_domain(wish: Wish, spread: Spread, floor: Floor, keys: Iterable[str]) -> dict[str, int]:
    """Return how many pods a spread constraint counts in each domain that has some.

    ``keys``: other labels without which a node does not count.
    """
    selector = spread.selection.selector
    if selector is None or selector.is_empty:
        return {}
    domains, found = floor.domains(wish, spread, keys), dict[str, int]()
    for name, pods in floor.count(spread.selection, with_leaving=False).items():
        if (domain := domains.get(name)) is not None:
            found[domain] = found.get(domain, 0) + pods
    return found
