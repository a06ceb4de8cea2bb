"""Lets unmoor run a restored cluster for some time, and reports what came of it.

Must not: print.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from unmoor.app.bill import Bill
from unmoor.app.replay.churn import Churn
from unmoor.app.replay.wishes import Violation, Watcher, Wish
from unmoor.app.replay.world import Restored
from unmoor.app.survey import Survey
from unmoor.model import kinds, names
from unmoor.model.disruption import Disruption
from unmoor.model.moment import HOUR
from unmoor.runtime.story import Record
from unmoor.sim.apiserver.storage import Entry
from unmoor.sim.gate import Gate

STEP_S = 10.0


class Scenario(msgspec.Struct, frozen=True, kw_only=True):
    """``churn``: the share of ReplicaSet pods that is added or removed per hour."""

    hours: float = 1.0
    churn: float = 0.1
    seed: int = 1
    settings: Mapping[str, str] = {}


class Played(msgspec.Struct, frozen=True, rename="camel"):
    """A command, when it began, and its phase at the end."""

    at_seconds: int
    action: str
    nodes: tuple[str, ...]
    reason: str
    phase: str


class Figures(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """Money is in USD, without the unpriced nodes, and None when no price is known."""

    nodes_before: int
    nodes_after: int
    price_per_hour_before: float | None
    price_per_hour_after: float | None
    spent: float | None
    unpriced_nodes: int
    commands: int
    evictions: int
    most_evictions_of_one_pod: int
    pending_pods_before: int
    pending_pods_after: int
    churn_events: int


class Report(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """``removed_nodes`` and ``evicted_pods`` have the dump's names. ``crashes``: tracebacks."""

    scenario: Scenario
    figures: Figures
    wishes: dict[Wish, int]
    violations: tuple[Violation, ...]
    commands: tuple[Played, ...]
    removed_nodes: tuple[str, ...]
    evicted_pods: tuple[str, ...]
    warnings: tuple[str, ...]
    crashes: tuple[str, ...]


async def replay(
    survey: Survey, scenario: Scenario, progress: Callable[[str], None] = lambda _: None
) -> Report:
    """Replay under ``virtual.run``; the same arguments give the same report."""
    async with Restored(survey, seed=scenario.seed, settings=scenario.settings) as world:
        log, churn = _Log(world), Churn(world, scenario.seed)
        unmoor = world.unmoor(log.step, api=Gate(world.api, after=log.watcher.after))
        await unmoor.start()
        async with asyncio.TaskGroup() as tasks:
            churning = tasks.create_task(churn.run(scenario.churn))
            end_s = scenario.hours * HOUR
            while (now_s := world.clock.now().mono) < end_s:
                nodes = len(world.stage.store.all(kinds.NODES))
                progress(f"minute {now_s / 60:.0f} of {end_s / 60:.0f}: {nodes:,} nodes")
                await world.clock.sleep(min(STEP_S, end_s - now_s))
                unmoor.check()
            churning.cancel()
        await unmoor.stop()
        return log.report(scenario, churn.events)


class _Log:
    """Follows nodes and commands."""

    def __init__(self, world: Restored) -> None:
        self._world, self._bill = world, Bill()
        self.watcher = Watcher(world)
        self._commands: dict[str, Played] = {}
        self._crashes: dict[str, None] = {}
        self._prices = {
            (kind.name, one.zone, one.capacity_type): one.price_usd_per_h
            for kind in world.survey.types
            for one in kind.offerings
        }
        for node in world.survey.store.sorted(kinds.NODES):
            self._changed("Node", None, node)
        self._before = self._bill.fleet()
        for instance in world.stage.store.sorted(kinds.INSTANCES):
            self._changed("Instance", None, instance)
        world.stage.store.subscribe(self._changed)
        world.server.observers.append(self._written)

    def step(self, record: Record) -> None:
        """Keep each crash of the controller, once."""
        traces = (record.crash, *(one.crash for one in record.outcomes))
        self._crashes |= dict.fromkeys(filter(None, traces))

    def _changed(self, kind: str, old: Any, new: Any) -> None:
        """A machine is paid for from its launch; node and instance have the same name."""
        if kind not in {"Node", "Instance"}:
            return
        now_s = self._world.clock.now().mono
        if new is None or (kind == "Instance" and new.spec.is_terminating):
            self._bill.stop((new or old).name, now_s)
        elif old is None and kind == "Instance":
            sold = (new.spec.instance_type, new.spec.zone, new.spec.capacity_type)
            self._bill.start(new.name, now_s, self._prices.get(sold) or None)
        elif old is None:
            labels = new.metadata.labels
            capacity_type = names.capacity_type_in(labels)
            sold = (labels.get(names.INSTANCE_TYPE), labels.get(names.ZONE), capacity_type)
            self._bill.start(new.name, now_s, self._prices.get(sold) or None)

    def _written(self, resource: kinds.Resource[Any], entry: Entry) -> None:
        if resource.kind != kinds.DISRUPTIONS.kind or entry.type == "DELETED":
            return
        one = msgspec.convert(entry.obj, Disruption)
        known = self._commands.get(one.uid)
        at_s = known.at_seconds if known else round(self._world.clock.now().mono)
        nodes = tuple(node.name for node in one.spec.nodes)
        self._commands[one.uid] = Played(at_s, one.action, nodes, one.spec.reason, one.phase)

    def report(self, scenario: Scenario, churn_events: int) -> Report:
        """Sum up."""
        world, survey = self._world, self._world.survey
        before, after = survey.store, world.stage.store
        cost = self._bill.cost(survey.prices, self._before, world.clock.now().mono)
        moves = Counter(self.watcher.removed.values())
        violations = tuple(self.watcher.violations.values())
        stuck = sorted({*world.successors.problems.values()})
        return Report(
            scenario=scenario,
            figures=Figures(
                nodes_before=len(before.all(kinds.NODES)),
                nodes_after=len(after.all(kinds.NODES)),
                price_per_hour_before=cost.usd_per_h_before,
                price_per_hour_after=cost.usd_per_h_after,
                spent=cost.spent_usd,
                unpriced_nodes=cost.unpriced_spent,
                commands=len(self._commands),
                evictions=moves.total(),
                most_evictions_of_one_pod=max(moves.values(), default=0),
                pending_pods_before=len(before.pods_without_node()),
                pending_pods_after=len(after.pods_without_node()),
                churn_events=churn_events,
            ),
            wishes={wish: sum(one.wish is wish for one in violations) for wish in Wish},
            violations=violations,
            commands=tuple(self._commands.values()),
            removed_nodes=tuple(
                one.name for one in before.sorted(kinds.NODES) if after.node(one.name) is None
            ),
            evicted_pods=tuple(sorted(map("/".join, moves))),
            warnings=(
                *survey.warnings(),
                *world.notes,
                *(f"loaded, though invalid: {one}" for one in world.rejected),
                *(f"a pod cannot be recreated: {one}" for one in stuck),
            ),
            crashes=tuple(self._crashes),
        )
