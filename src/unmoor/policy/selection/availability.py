"""Keeps a workload's replicas on several nodes and in several zones, if that costs about the same.

kube-scheduler spreads replicas over the nodes that it is given, so a command only has to provide
the right ones. It can launch a replacement in another zone, or two small ones instead of one,
which ``unmoor.nodeCost`` never prevents.

Drift, expiration and repair do so too, but never keep a node for it, and a cancelled command is
retried without it. The pods' own affinities and spread constraints come first.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import islice
from math import inf

from msgspec.structs import replace

from unmoor.drain.workloads.workload_health import Workload, get_workload, is_opted_out
from unmoor.engine.results import NewNodeClaim, SchedulingResult, placeholder_name
from unmoor.engine.scheduling.instance_selection import cheapest_first, cheapest_offering
from unmoor.engine.scheduling.nodes import available_offerings
from unmoor.model import resources
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS, PODS
from unmoor.model.names import CAPACITY_TYPE, HOSTNAME, ZONE
from unmoor.model.requirement import IN, Requirement, Requirements
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.removal import MIN_SPOT_TO_SPOT_TYPES, Removal
from unmoor.policy.types import RemovalRejection
from unmoor.steps.verdict import Reason

MAX_MARKUP = 1.05
"""Nodes cost about the same as others if their price is at most this multiple."""
MAX_ZONE_MARKUP = 1.15
"""The limit for a node that gives workloads a second zone. Spot prices differ so much between
zones that ``MAX_MARKUP`` would put all spot nodes into one.
"""


def get_worth_factor(ctx: DisruptionContext, removal: Removal) -> float:
    """Return a factor that lets a similar removal win if this one concentrates a workload.

    One concentrated workload takes off the share that ``MAX_MARKUP`` allows, 5%. Each further one
    takes off less, so that the total stays below twice that share.
    """
    count = len(_find_concentrated(ctx, removal))
    return 1 - (MAX_MARKUP - 1) * 2 * count / (count + 1)


def check_saving(ctx: DisruptionContext, removal: Removal) -> RemovalRejection | None:
    """Reject a removal that concentrates a workload, if the old nodes cost about the same."""
    price, saving = removal.price_usd_per_h, removal.saving_usd_per_h
    if price and saving and price <= MAX_MARKUP * (price - saving):
        for workload, key in _find_concentrated(ctx, removal):
            message = (
                f"all replicas of {workload} would share one {'zone' if key == ZONE else 'node'}, "
                f"to save only {saving / price:.1%} of the price"
            )
            return RemovalRejection(Reason.LOW_SAVINGS_OR_COOLDOWN, message)
    return None


def _find_concentrated(ctx: DisruptionContext, removal: Removal) -> Collection[tuple[str, str]]:
    moved_first = [pod for candidate in removal.partly_drained for pod in candidate.pods]
    availability = Availability(ctx, (c.node.name for c in removal.nodes), moved_first=moved_first)
    return availability.find_concentrated(removal.plan)


def find_spread_workload(view: View, pod: Pod) -> Workload | None:
    """Return the pod's workload, unless it has one replica, has opted out or uses pod affinity."""
    is_colocated = pod.spec.affinity and pod.spec.affinity.pod_affinity
    workload = None if is_colocated or is_opted_out(view, pod) else get_workload(view, pod)
    return workload if workload and workload.has_several_replicas(view) else None


class _Locations:
    """Caches for one pass where the replicas of each workload run."""

    def __init__(self, ctx: DisruptionContext) -> None:
        self._view, nodes = ctx.view, ctx.required_simulation.state.nodes
        self.zones = {node.name: node.labels.get(ZONE, "") for node in nodes}
        self.nodes: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
        """The schedulable nodes by zone and capacity type."""
        for node in (node for node in nodes if node.is_schedulable):
            self.nodes[self.zones[node.name], node.labels.get(CAPACITY_TYPE, "")].add(node.name)
        self.domains: dict[tuple[str, str], dict[str, set[str]]] = defaultdict(dict)
        """The nodes with a replica in each domain, by workload and topology key."""
        self._workloads: dict[str, str] = {}

    def find_workload(self, key: Key) -> str:
        """Return the pod's workload, or "" if its replicas are not kept apart."""
        if (pod := self._view.all(PODS).get(key)) is None or not (owner := pod.metadata.controller):
            return ""
        if owner.uid not in self._workloads:
            workload = find_spread_workload(self._view, pod)
            self._workloads[owner.uid] = self._add(workload) if workload else ""
        return self._workloads[owner.uid]

    def _add(self, workload: Workload) -> str:
        name = str(workload)
        for pod in workload.list_pods(self._view):
            if (node := pod.node_name) in self.zones:
                self.domains[name, HOSTNAME][node] = {node}
                self.domains[name, ZONE].setdefault(self.zones[node], set()).add(node)
        return name


class Availability:
    """Judges and improves the plans that remove these nodes, before those in ``next_nodes``."""

    def __init__(
        self,
        ctx: DisruptionContext,
        node_names: Iterable[str],
        next_nodes: Iterable[str] = (),
        moved_first: Sequence[Pod] = (),
    ) -> None:
        """``moved_first`` are the pods that leave partly drained nodes."""
        self._ctx, self._removed = ctx, frozenset(node_names)
        self._leaving = self._removed.union(next_nodes)
        self._locations = ctx.get_cached(_Locations)
        self.unready_zones = ctx.unready_zones
        self._vacated: dict[str, frozenset[str]] = {}
        """The nodes that keep no replica of a workload, if partly drained ones are among them."""
        find_workload, keys = self._locations.find_workload, {pod.key for pod in moved_first}
        for pod in moved_first:
            name, others = find_workload(pod.key), ctx.view.pods_on(pod.node_name)
            staying = (p for p in others if not (p.key in keys or p.is_deleting or p.is_terminal))
            if all(find_workload(other.key) != name for other in staying):
                self._vacated[name] = self._vacated.get(name, self._leaving) | {pod.node_name}

    def _get_remaining(self, workload: str, key: str) -> set[str]:
        """Return up to two domains in which the workload keeps a replica."""
        domains = self._locations.domains[workload, key].items()
        leaving = self._vacated.get(workload, self._leaving)
        return set(islice((name for name, nodes in domains if not nodes <= leaving), 2))

    def _list_workloads(self, pods: Iterable[Key]) -> Collection[str]:
        return dict.fromkeys(filter(None, map(self._locations.find_workload, pods)))

    def find_concentrated(self, plan: SchedulingResult) -> dict[tuple[str, str], str]:
        """Return the one domain that is left of several, by workload and topology key."""
        new_zones = {m.name: m.requirements.get(ZONE).only_value for m in plan.node_claims}
        targets: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
        for pod, to in plan.placements.items():
            if workload := self._locations.find_workload(pod):
                targets[workload, HOSTNAME].add(to)
                targets[workload, ZONE].add(new_zones.get(to) or self._locations.zones.get(to, to))
        return {
            key: min(domains)
            for key, domains in targets.items()
            if len(self._locations.domains[key]) > 1
            and len(domains | self._get_remaining(*key)) == 1
        }

    def count_nodes(self, zone: str, capacity_type: str) -> int:
        nodes = self._locations.nodes[zone, capacity_type]
        return len(nodes) - len(nodes & self._removed)

    def count_exposed(self, pods: Iterable[Key], others: Sequence[NewNodeClaim]) -> Counter[str]:
        """Count, by zone, the workloads of these pods whose other replicas are all in that zone.

        The zone "" counts those that have no other replica yet.
        """
        zones = {name: self._get_remaining(name, ZONE) for name in self._list_workloads(pods)}
        # A workload's pods are planned one after the other, so earlier NodeClaims rarely matter.
        for other in others[-len(self._ctx.zones) - 1 :]:
            for name in filter(zones.__contains__, self._list_workloads(other.pods)):
                zones[name].add(other.requirements.get(ZONE).only_value or other.name)
        return Counter(min(used, default="") for used in zones.values() if len(used) <= 1)

    def may_change_plan(self) -> bool:
        """A retry gets the plain plan, so that a preference never keeps a node."""
        commands = self._ctx.view.all(DISRUPTIONS).values()
        cancelled = (
            c for c in commands if c.phase is DisruptionPhase.CANCELLED and not c.is_observed
        )
        retried = (n.name for c in cancelled if c.spec.replacements for n in c.spec.nodes)
        return self._removed.isdisjoint((*retried, *self._ctx.overdue_nodes))

    def restrict_zones(self, plan: SchedulingResult) -> SchedulingResult:
        """Keep each replacement out of the zones that have all other replicas of its pods."""
        claims: list[NewNodeClaim] = []
        for claim in plan.node_claims:
            is_only = len(plan.node_claims) == 1  # Then any of the pods may land on it.
            exposed = self.count_exposed(plan.placements if is_only else claim.pods, claims)
            zones = sorted(self._list_cheap_zones(claim), key=exposed.__getitem__)
            best = [zone for zone in zones if exposed[zone] == exposed[zones[0]]]
            if exposed[""] and claim is not plan.node_claims[-1]:
                best = best[:1]  # The next replacement can only avoid a zone that is known.
            claims.append(claim if best == zones else self._restrict(claim, best))
        return replace(plan, node_claims=tuple(claims)) if self.may_change_plan() else plan

    def _list_cheap_zones(self, claim: NewNodeClaim) -> list[str]:
        """Return zones that have Ready nodes, which proves that they work, the best first."""
        types = self._ctx.required_simulation.get_instance_types(claim.node_pool)
        offered = [available_offerings(types[n], claim.requirements) for n in claim.instance_types]
        if any(o.size for offerings in offered for o in offerings):
            return []  # A capacity reservation decides the zone.
        prices = {o: o.price_usd_per_h or inf for o in offered[0]}
        cheap = [
            o for o, price in prices.items() if price <= MAX_ZONE_MARKUP * min(prices.values())
        ]
        cheap.sort(key=lambda o: (prices[o], self.count_nodes(o.zone, o.capacity_type), o.zone))
        working = self._ctx.zones - self.unready_zones
        return [*dict.fromkeys(o.zone for o in cheap if o.zone in working)]

    def _restrict(self, claim: NewNodeClaim, zones: Iterable[str]) -> NewNodeClaim:
        types = self._ctx.required_simulation.get_instance_types(claim.node_pool)
        required = Requirements.all_of((*claim.requirements, Requirement.parse(ZONE, IN, zones)))
        kept = tuple(n for n in claim.instance_types if available_offerings(types[n], required))
        if len(kept) < min(len(claim.instance_types), MIN_SPOT_TO_SPOT_TYPES):
            return claim
        price = cheapest_offering(types[kept[0]], required).offering.price_usd_per_h
        price = price and max(price, claim.price_usd_per_h or 0.0)
        return replace(claim, requirements=required, instance_types=kept, price_usd_per_h=price)

    def split(self, plan: SchedulingResult) -> SchedulingResult | None:
        """Return the plan with two replacements for each that would get all replicas of a workload.

        Return None if there are none that cost about the same. The caller must predict the drain.
        """
        concentrated = set(self.find_concentrated(plan).values())
        claims: list[NewNodeClaim] = []
        for claim in plan.node_claims:
            halves = [*self._halve(claim)] if claim.name in concentrated else []
            price = sum(half.price_usd_per_h or inf for half in halves) or inf
            claims += halves if price <= MAX_MARKUP * (claim.price_usd_per_h or 0.0) else [claim]
        if len(claims) == len(plan.node_claims) or not self.may_change_plan():
            return None
        named = tuple(replace(m, name=placeholder_name(index)) for index, m in enumerate(claims))
        placements = plan.placements | {pod: m.name for m in named for pod in m.pods}
        return replace(plan, placements=placements, node_claims=named)

    def _halve(self, claim: NewNodeClaim) -> Iterator[NewNodeClaim]:
        """Deal the pods out in turn, which separates replicas and gives halves of similar size."""
        simulation, pods = self._ctx.required_simulation, self._ctx.view.all(PODS)
        template, _ = simulation.get_launch_options(claim.node_pool)
        if template.hold:
            return  # Such a pool may launch only one node, to find out whether it works again.
        moved = [pods[key] for key in claim.pods if key in pods]
        if any(pod.spec.affinity and pod.spec.affinity.pod_affinity for pod in moved):
            return
        moved.sort(key=lambda p: (-simulation.get_requests(p).get(resources.CPU, 0), p.key))
        for own, others in (moved[::2], moved[1::2]), (moved[1::2], moved[::2]):
            freed = resources.total(map(simulation.get_requests, others))
            requests = resources.subtract(claim.requests, freed)
            choices = cheapest_first(template.types, claim.requirements, requests)
            yield replace(
                claim,
                pods=tuple(pod.key for pod in own),
                requests=requests,
                instance_types=tuple(choice.type.name for choice in choices),
                overflow_types=(),
                price_usd_per_h=choices[0].offering.price_usd_per_h if choices else None,
            )
