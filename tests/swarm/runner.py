"""Runs one swarm seed: hours of user actions and faults, followed by recovery.

Every write by unmoor is checked against the safety invariants. Then faults and user actions stop,
and within a bounded time the liveness properties must hold and unmoor must stop writing. A seed
reproduces the same run on any machine.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Mapping
from contextlib import suppress
from functools import partial
from random import Random

import msgspec
from msgspec.structs import replace

from tests.invariants import deadlines, hold_causes, holds, liveness, rollout_controls
from tests.invariants.audit import AuditLog
from tests.invariants.ground_truth import GroundTruth, InvariantTolerances, name_of, uid_of
from tests.invariants.judge import blocked
from tests.invariants.safety import InvariantChecker, InvariantViolation
from tests.invariants.status import StatusChecker
from tests.invariants.tally import Tally
from tests.swarm import (
    applications,
    bad_days,
    claims,
    interruptions,
    owners,
    partial_drains,
    rollout_deadlines,
    rollouts,
    spread,
    stalls,
    status,
    surges,
    versions,
    webhook,
    work,
)
from tests.swarm.blocked_drains import check_blocked_drains
from tests.swarm.chaos import ChaosRunner, Interceptor
from tests.swarm.provisioning_scenario import ShortageInjector
from tests.swarm.scenario import (
    APPS_NAMESPACE,
    CLUSTER,
    CONCURRENCY_SETTING,
    COOLDOWNS_S,
    FOREIGN_CLUSTER,
    SwarmScenario,
    generate_scenario,
)
from tests.swarm.sick_nodes import SicknessInjector
from tests.swarm.user_actions import RandomUser
from unmoor.model import kinds, memo
from unmoor.model.cloudprovider.types import InstanceType, LaunchRequest
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.config.timing import Timing
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.names import INSTANCE_TYPE, TERMINATION_FINALIZER
from unmoor.runtime.ports import Api, Cloud
from unmoor.runtime.trace import StepRecord, describe_effect, format_trace
from unmoor.sim import fixtures, virtual_time
from unmoor.sim.apiserver import LENIENT
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.environment import Environment, SimDelays
from unmoor.sim.faults.injectors import NEVER
from unmoor.sim.node.kubelet import KubeletDelays

BOOT_LIMIT_S = 600.0
"""How long setup waits for the initial nodes."""
CHECK_INTERVAL_S = 10.0
"""How often to check for violations and convergence."""
LIVENESS_LIMIT_S = 3600.0
"""Time allowed to converge: 15 min for registration, 10 min for workload recovery, and the backoffs
in between, with a margin.
"""
QUIET_S = 240.0
"""unmoor counts as idle once it has written nothing but Leases and Events for this long."""
BASE_WATCH_LAG_S = 15.0
"""How far a watch can lag when no delays are injected. A failed watch is retried within 10 s."""
MAX_TRACE_RECORDS = 60
TERMINATION_TIMES_S = ((5.0, 40.0), (60.0, 120.0), (60.0, 120.0), (60.0, 330.0))
"""How long instances take to terminate. The longest time is that of some types with GPUs."""
SWARM_DELAYS = SimDelays(kubelet=KubeletDelays(lease_every_s=20.0, status_every_s=1800.0))
"""Infrequent heartbeats keep long simulations fast."""
MEMO_INVARIANT = "no-memo-is-stale"
OPTIONAL_INVARIANTS = (
    applications.INVARIANT,
    blocked.INVARIANT,
    deadlines.INVARIANT,
    rollout_controls.ROLLOUT_ENDS,
    spread.INVARIANT,
    stalls.INVARIANT,
    *interruptions.INVARIANTS,
)
"""Only some seeds check these."""


class SeedResult(msgspec.Struct, frozen=True):
    """The outcome of one seed. ``invariant`` is the first one violated, or ""."""

    seed: int
    ok: bool
    summary: str
    trace_hash: str
    trace: str = ""
    invariant: str = ""
    violated_at_s: float = 0.0
    writes: int = 0
    coverage: dict[str, int] = {}
    """How often the run reached each coverage point, such as a command phase or a fault."""
    tally: Tally = msgspec.field(default_factory=Tally)


def run_seed(
    seed: int,
    hours: float,
    *,
    cloud: Callable[[Api], Cloud],
    types: Mapping[str, InstanceType],
    interceptor: Interceptor | None = None,
    api: KarpenterApi | None = None,
) -> SeedResult:
    """Run one seed. ``interceptor`` lets tests inject a bug. Without ``api``, the seed draws it."""
    scenario = replace(
        generate_scenario(seed, sorted(types)), karpenter_api=api or versions.draw_api(seed)
    )

    async def main() -> SeedResult:
        return await SwarmRun(
            scenario, hours * 3600.0, cloud, types, interceptor or Interceptor()
        ).run()

    return virtual_time.run(main())


class SwarmRun:
    """One swarm run. Subclasses define other families of scenarios."""

    _server_features = LENIENT
    _may_interrupt = True
    _may_stall = True

    def __init__(
        self,
        scenario: SwarmScenario,
        seconds: float,
        cloud: Callable[[Api], Cloud],
        types: Mapping[str, InstanceType],
        interceptor: Interceptor,
    ) -> None:
        """Faults and user actions last for ``seconds``; nothing happens before ``run``."""
        self._surges = surges.draw_request(scenario.seed) if self._may_stall else surges.NONE
        scenario = surges.with_defaults(scenario) if self._may_stall else scenario
        settings = {**scenario.settings, **self._surges.settings, **interceptor.settings}
        if self._may_stall and interceptor.allows_rollout_controls:
            settings |= rollout_deadlines.draw_settings(scenario.seed)
        scenario = self._draw_controls(replace(scenario, settings=settings), interceptor)
        self._scenario, self._seconds = scenario, seconds
        delays = _draw_delays(scenario)
        features = replace(self._server_features, karpenter_api=scenario.karpenter_api)
        self._env = Environment(
            scenario.seed, cloud=cloud, types=types, delays=delays, features=features
        )
        self._audit_log = AuditLog(self._time_s)
        self._truth = GroundTruth(
            self._env.server,
            CLUSTER,
            self._time_s,
            tuple(types.values()),
            scenario.cloud.stock_out == NEVER and not scenario.provisioning.shortages,
            scenario.is_beside,
        )
        self._tolerances = InvariantTolerances(
            watch_lag_s=_watch_lag_s(scenario),
            staleness_s=_staleness_s(scenario),
            cooldown_s=_cooldown_s(scenario),
            is_cooldown_set="unmoor.workloadMoveCooldown" in scenario.settings,
            invisible_s=_invisible_s(scenario),
            max_concurrent_commands=int(scenario.settings.get(CONCURRENCY_SETTING, 0)) or None,
        )
        self._checker = self._new_checker()
        self._status_reader = status.StatusReader(self._env)
        self._status = StatusChecker(self._truth, self._status_reader.read, self._checker.report)
        kubectl = DirectApi(self._env.server, manager="kubectl")
        self._user = RandomUser(kubectl, self._env.clock, scenario, self._tolerances)
        self._chaos = ChaosRunner(
            self._env, scenario, cloud, self._audit_log, self._checker, interceptor
        )
        self._shortages = ShortageInjector(
            self._env.api, self._env.clock, scenario.provisioning.shortages
        )
        self._interruptions: interruptions.InterruptionInjector | None = None
        if self._may_interrupt and interruptions.has_interruptions(scenario.seed):
            self._interruptions = interruptions.InterruptionInjector(
                self._env, self._checker, scenario.seed
            )
            self._scenario = replace(scenario, settings=scenario.settings | interruptions.SETTINGS)
            for replica in self._chaos.replicas:
                replica.process.interruptions = self._interruptions
        self._has_checked_spread = False
        self._draw_workloads(scenario, interceptor)
        self._draw_clients_and_owners(scenario, interceptor)

    def _draw_clients_and_owners(self, scenario: SwarmScenario, interceptor: Interceptor) -> None:
        self._clients: webhook.DrainingClients | None = None
        if scenario.has_webhook:
            self._clients = webhook.DrainingClients(self._chaos)
        is_allowed = self._may_stall and interceptor.allows_webhook_and_owners
        has_owners = is_allowed and owners.has_owners(scenario.seed)
        self._owners = owners.OtherOwners(self._user, self._truth) if has_owners else None

    def _draw_controls(self, scenario: SwarmScenario, interceptor: Interceptor) -> SwarmScenario:
        """Return the scenario with the webhook and the rollout controls that its seed draws."""
        if self._may_stall and interceptor.allows_webhook_and_owners:
            scenario = replace(scenario, has_webhook=webhook.has_webhook(scenario.seed))
        is_allowed = self._may_stall and interceptor.allows_rollout_controls
        is_drawn = is_allowed and rollouts.has_controls(scenario.seed)
        self._controls = rollouts.RolloutControls(scenario) if is_drawn else None
        return self._controls.scenario if self._controls else scenario

    def _draw_workloads(self, scenario: SwarmScenario, interceptor: Interceptor) -> None:
        """Draw the optional workloads, each from a random stream of its own."""
        if self._may_stall:
            self._truth.tally.declare(OPTIONAL_INVARIANTS)
        has_work = self._may_stall and self._user.is_v1 and work.has_work(scenario.seed)
        self._work = work.WorkSubmitter(self._user, scenario.seed) if has_work else None
        self._endless: work.EndlessWork | None = None
        if has_work and work.has_endless_work(scenario.seed):
            self._endless = work.EndlessWork(self._user, scenario.seed)
            self._tolerances.max_wait_s = self._endless.max_wait_s
            self._tolerances.is_max_wait_set = True
        self._deadlines: rollout_deadlines.RolloutDeadlines | None = None
        is_allowed = self._may_stall and interceptor.allows_rollout_controls
        if is_allowed and rollout_deadlines.has_deadlines(scenario.seed):
            self._deadlines = rollout_deadlines.RolloutDeadlines(self._user, scenario.seed)
        has_claims = self._may_stall and self._user.is_v1 and claims.has_claims(scenario.seed)
        self._claims = claims.ClaimSubmitter(self._user, scenario.seed) if has_claims else None
        self._disturber: surges.SurgeDisturber | None = None
        if self._may_stall and surges.has_disturbances(scenario.seed):
            self._disturber = surges.SurgeDisturber(self._user, self._truth, scenario.seed)
            for replica in self._chaos.replicas:
                replica.api.admit = self._disturber.admit
        # An injected server error looks like an admission webhook that is down.
        has_server_errors = scenario.api.server_error != NEVER
        self._tolerances.may_refuse_surges = self._disturber is not None or has_server_errors
        self._partial_drains: partial_drains.PartialDrainDisturber | None = None
        is_allowed = self._may_stall and self._user.is_v1 and interceptor.allows_partial_drains
        if is_allowed and partial_drains.has_partial_drains(scenario.seed):
            self._partial_drains = partial_drains.PartialDrainDisturber(self._user, self._chaos)
        is_allowed = self._may_stall and interceptor.allows_bad_days
        self._applications: applications.Applications | None = None
        if is_allowed and applications.has_applications(
            scenario.seed, is_beside=scenario.is_beside
        ):
            self._applications = applications.Applications(self._user, self._checker)
            settings = self._applications.settings | self._scenario.settings
            self._scenario = replace(scenario, settings=settings)
        faults = bad_days.draw_faults(scenario.seed) if is_allowed else ()
        self._bad_days = bad_days.BadDayInjector(
            self._user, self._truth, self._env.kubelets, faults
        )
        self._stalls: stalls.StallInjector | None = None
        if self._may_stall and stalls.has_stalls(scenario.seed):
            self._stalls = stalls.StallInjector(self._user, self._checker, scenario.seed)
            settings = self._scenario.settings | stalls.SETTINGS
            self._scenario = replace(scenario, settings=settings)

    def _time_s(self) -> float:
        return asyncio.get_running_loop().time()

    async def run(self) -> SeedResult:
        self._truth.tally.count(MEMO_INVARIANT)
        with memo.recomputing(partial(self._checker.report, MEMO_INVARIANT)):
            async with self._env:
                blocked_drains = asyncio.create_task(
                    check_blocked_drains(self._chaos, self._status_reader), name="blocked drains"
                )
                try:
                    await self._set_up()
                    await self._run_faults()
                    await self._converge()
                finally:
                    blocked_drains.cancel()
                    with suppress(asyncio.CancelledError):
                        await blocked_drains
                    await self._stop()
        return self.result(next(iter(self._checker.violations), None))

    # Hooks for subclasses.

    def _new_checker(self) -> InvariantChecker:
        return InvariantChecker(self._truth, self._audit_log, self._tolerances)

    async def _await_pools(self) -> None:
        """Wait until NodeClaims can be created in the scenario's pools."""

    async def _stop(self) -> None:
        await self._chaos.stop()

    def _background_tasks(self, end_s: float) -> dict[str, Coroutine[None, None, None]]:
        sickness = SicknessInjector(self._user, self._truth, self._scenario.seed)
        return {
            **({"sick nodes": sickness.run()} if sickness.pools else {}),
            "user actions": self._user.run(),
            "chaos": self._chaos.run(end_s),
            "shortages": self._shortages.run(),
            **({"interruptions": self._interruptions.run(end_s)} if self._interruptions else {}),
            **({"stalls": self._stalls.run()} if self._stalls else {}),
            **({"surges": self._disturber.run()} if self._disturber else {}),
            **({"work": self._work.run()} if self._work else {}),
            **({"endless work": self._endless.run()} if self._endless else {}),
            **({"rollouts": self._controls.run(self._user)} if self._controls else {}),
            **({"deadlines": self._deadlines.run()} if self._deadlines else {}),
            **({"claims": self._claims.run()} if self._claims else {}),
            **({"applications": self._applications.run()} if self._applications else {}),
            **({"bad days": self._bad_days.run()} if self._bad_days.faults else {}),
            **({"clients": self._clients.run()} if self._clients else {}),
            **({"owners": self._owners.run()} if self._owners else {}),
            **({"partial drains": self._partial_drains.run()} if self._partial_drains else {}),
        }

    async def _recover(self) -> None:
        await self._chaos.recover()
        if self._interruptions is not None:
            self._interruptions.faults_disabled = True
        if self._disturber is not None:
            await self._disturber.end()
        if self._deadlines is not None:
            await self._deadlines.end()
        if self._clients is not None:
            await self._clients.end()
        if self._owners is not None:
            await self._owners.end()
        await self._shortages.end()
        await self._bad_days.end()
        await self._user.remove_blockers()

    def _liveness_gaps(self) -> list[tuple[str, str, Ref]]:
        interrupted = self._interruptions.check_liveness() if self._interruptions else ()
        return [*liveness.check_liveness(self._truth, self._checker.history), *interrupted]

    def _list_liveness_invariants(self) -> list[str]:
        interrupted = interruptions.LIVENESS_INVARIANTS if self._interruptions else ()
        return [*liveness.select_checks(self._truth), liveness.NO_PARTIAL_COMMAND, *interrupted]

    def _fault_counts(self) -> Mapping[str, int]:
        counts = self._interruptions.counts.items() if self._interruptions else ()
        return {
            **self._chaos.fault_counts(),
            **self._bad_days.counts,
            **(self._clients.counts if self._clients else {}),
            **(self._owners.counts if self._owners else {}),
            **(+self._applications.counts if self._applications else {}),
            **({spread.COVERAGE_POINT: 1} if self._has_checked_spread else {}),
            **({claims.COVERAGE_POINT: self._claims.submitted} if self._claims else {}),
            **({work.ENDLESS_COVERAGE_POINT: self._endless.submitted} if self._endless else {}),
            **({work.COVERAGE_POINT: self._work.submitted} if self._work else {}),
            **({rollouts.COVERAGE_POINT: self._controls.rollouts} if self._controls else {}),
            **(self._deadlines.counts if self._deadlines else {}),
            **(+self._disturber.counts if self._disturber else {}),
            **(self._partial_drains.counts if self._partial_drains else {}),
            **{f"interruptions {key}": count for key, count in counts if count},
            **{
                f"stalls {key}": n
                for key, n in (self._stalls.counts if self._stalls else {}).items()
            },
        }

    def _trace_header(self, _violation: InvariantViolation) -> Iterable[str]:
        yield from self._scenario.describe()
        yield f"  bad days: {', '.join(self._bad_days.faults) or 'none'}"

    # The three phases of a run.

    async def _set_up(self) -> None:
        user, scenario = self._user, self._scenario
        windows = self._controls.namespace_annotations if self._controls else {}
        await user.apply(
            fixtures.manifest(kinds.NAMESPACES, NAMESPACE),
            fixtures.manifest(
                kinds.NAMESPACES,
                APPS_NAMESPACE,
                annotations={**self._surges.annotations, **windows},
            ),
            fixtures.settings_config_map(CONFIG_MAP_NAME, NAMESPACE, scenario.settings),
            *((versions.NODE_CLASS,) if user.is_v1 else ()),
            *scenario.node_pools,
        )
        await self._await_pools()
        await user.apply(
            *self._bad_days.spread(
                fixtures.machine(name, owner, cluster=scenario.claim_owner, types=scenario.types)
                for name, owner in scenario.node_claims
            ),
            *scenario.apps[::2],
        )
        if self._partial_drains is not None:
            await self._partial_drains.set_up()
        for index in range(scenario.foreign_nodes):
            await self._launch_foreign_instance(index)
        await self._chaos.start()
        await self._until(self._is_up, BOOT_LIMIT_S)
        await self._create_foreign_node_claim()
        await user.apply(*scenario.apps, *scenario.pdbs)

    async def _run_faults(self) -> None:
        end = self._time_s() + self._seconds
        tasks = [
            asyncio.create_task(task, name=name)
            for name, task in self._background_tasks(end).items()
        ]
        try:
            await self._until(lambda: bool(self._checker.violations), self._seconds)
        finally:
            for task in tasks:
                task.cancel()
            for result in await asyncio.gather(*tasks, return_exceptions=True):
                if isinstance(result, Exception):
                    raise result

    async def _converge(self) -> None:
        if self._checker.violations:
            return
        await self._recover()
        self._chaos.holds.end_faults()
        if self._controls or self._applications:
            await self._check_rollouts_end()
        await self._until_quiet()
        await self._wait_for_lost_zone()
        await self._check_holds()
        await self._check_deadlines()
        if self._interruptions is not None and self._is_quiet() and not self._checker.violations:
            await self._interruptions.check_drain()
            await self._until_quiet()
        if self._stalls is not None and self._is_quiet() and not self._checker.violations:
            await self._stalls.check_stalled_drain(self._scenario.settings)
            await self._until_quiet()
        has_spread = self._may_stall and spread.has_spread(self._scenario.seed)
        if has_spread and self._is_quiet() and not self._checker.violations:
            self._has_checked_spread = await spread.SpreadCheck(self._user, self._checker).run()
            await self._until_quiet()
        self._check_liveness()

    async def _check_rollouts_end(self) -> None:
        """Shorten ``unmoor.maxWait`` for these checks, unless the seed has done so already."""
        if self._endless is None:
            self._tolerances.max_wait_s = rollouts.MAX_WAIT_S
            self._tolerances.is_max_wait_set = True
            self._chaos.deadlines.stop()  # Its waits began under another limit.
            await work.set_max_wait(self._user, f"{rollouts.MAX_WAIT_S}s")
        if self._controls is not None:
            await self._controls.check_end(self._user, self._chaos)
        if self._applications is not None:
            await surges.remove_short_timeout(self._user.api, self._scenario)
            await self._applications.check_end()
        if self._endless is None:
            await work.set_max_wait(self._user, None)

    def _check_liveness(self) -> None:
        for invariant in ("unmoor-comes-to-rest", *self._list_liveness_invariants()):
            self._truth.tally.count(invariant)
        for invariant, message, ref in self._liveness_gaps():
            self._checker.report(invariant, message, ref)
        if not self._checker.violations and not self._is_quiet():
            self._checker.report("unmoor-comes-to-rest", "unmoor is still writing")
        self._check_user_cordons()

    async def _wait_for_lost_zone(self) -> None:
        """A zone that has lost its nodes counts as down for hours, unless it gets a new one."""
        remaining_s = self._chaos.hold_causes.get_outage_end_s() - self._time_s()
        if 0 < remaining_s <= holds.MAX_HOLD_S and not self._is_quiet():
            await self._until(lambda: bool(self._checker.violations), remaining_s)
            await self._until_quiet()

    async def _check_holds(self) -> None:
        """Wait for each hold without a cause to end, and for the commands that then start."""
        self._truth.tally.count(holds.INVARIANT)
        if not (self._checker.violations or self._chaos.hold_causes.is_settled()):
            await self._until(self._chaos.hold_causes.is_settled, 2 * hold_causes.RECOVERY_S)
            await self._until_quiet()
        if self._checker.violations or not (remaining := self._chaos.holds.find_without_cause()):
            return

        def have_ended() -> bool:
            for hold in remaining.keys() - self._chaos.holds.find_without_cause().keys():
                del remaining[hold]
            return bool(self._checker.violations) or not remaining

        await self._until(have_ended, holds.MAX_HOLD_S)
        if not self._checker.violations:
            for (ref, _, _), message in remaining.items():
                self._checker.report(holds.INVARIANT, f"{ref} is still held back: {message}", ref)
        await self._until_quiet()

    async def _check_deadlines(self) -> None:
        """Wait until no drifted node is left that only its work keeps."""
        if self._endless is None or self._checker.violations:
            return
        self._truth.tally.count(deadlines.INVARIANT)
        tracker, checker = self._chaos.deadlines, self._checker
        await self._until(
            lambda: bool(checker.violations) or not tracker.list_remaining(), LIVENESS_LIMIT_S
        )
        if not checker.violations:
            for name in map(name_of, tracker.list_remaining()):
                message = f"node {name} has drifted and nothing protects it, but it is still there"
                checker.report(deadlines.INVARIANT, message, kinds.NODES.ref(name))
        await self._endless.end()
        tracker.stop()
        await self._until_quiet()

    async def _until_quiet(self) -> None:
        """A rollout gets more time for as long as the nodes that are drifted now keep leaving."""

        def is_done() -> bool:
            return bool(self._checker.violations) or self._is_quiet()

        drifted = self._chaos.rollouts.list_drifted()
        # Recovery edits expireAfter, and the controller has yet to mark the nodes that this drifts.
        await self._until(is_done, CHECK_INTERVAL_S)
        drifted |= self._chaos.rollouts.list_drifted()
        await self._until(is_done, LIVENESS_LIMIT_S - CHECK_INTERVAL_S)
        while not is_done() and (gone := drifted - self._chaos.rollouts.list_drifted()):
            drifted -= gone
            await self._until(is_done, LIVENESS_LIMIT_S)

    def _check_user_cordons(self) -> None:
        """A user's cordon stays until a user or cluster-autoscaler removes it."""
        cordons = self._user.cordons - self._truth.uncordoned_by_others
        for node in self._truth.all("Node"):
            if uid_of(node) in cordons and not node["spec"].get("unschedulable"):
                message = f"a user's cordon on node {name_of(node)} was removed"
                self._checker.report("a-cordon-of-a-person-stays", message)

    async def _until(self, predicate: Callable[[], bool], limit_s: float) -> None:
        end = self._time_s() + limit_s
        while not predicate() and self._time_s() < end:
            await self._env.clock.sleep(min(CHECK_INTERVAL_S, end - self._time_s()))
            await self._status.sample()

    def _is_up(self) -> bool:
        expected = len(self._scenario.node_claims)
        nodes = [node for node in self._truth.all("Node") if self._truth.is_managed_node(node)]
        return len(nodes) >= expected

    def _is_quiet(self) -> bool:
        is_idle = self._time_s() - self._audit_log.last_effect_s >= QUIET_S
        return is_idle and not self._liveness_gaps()

    # Unmanaged nodes.

    async def _launch_foreign_instance(self, index: int) -> None:
        """Launch another cluster's instance in the same cloud."""
        request = LaunchRequest(
            token=f"karpenter-{index}-1",
            cluster=FOREIGN_CLUSTER,
            node_claim=f"karpenter-{index}",
            requirements=((INSTANCE_TYPE, "In", self._scenario.types),),
            labels={self._scenario.karpenter_api.terms.name_label: "red"} if index == 0 else {},
        )
        await self._env.cloud.create(request)

    async def _create_foreign_node_claim(self) -> None:
        """Give the first foreign node another controller's NodeClaim and the shared finalizer."""
        api, owner = self._env.api, FOREIGN_CLUSTER if self._scenario.is_beside else ""
        for instance in list(self._truth.all("Instance")):
            name = name_of(instance)
            is_first = instance["spec"].get("token") == "karpenter-0-1"
            node = self._truth.get("Node", name)
            if not is_first or node is None:
                continue
            node_claim, body = self._user.translate(
                fixtures.machine("karpenter-0", "red", cluster=owner, types=self._scenario.types)
            )
            body["metadata"]["finalizers"] = [TERMINATION_FINALIZER]
            await api.create(node_claim, body)
            status: JSON = {"providerID": node["spec"]["providerID"], "nodeName": name}
            await api.patch(node_claim, {"status": status}, subresource="status")
            finalizer_patch = {"metadata": {"finalizers": [TERMINATION_FINALIZER]}}
            await api.patch(kinds.NODES.ref(name), finalizer_patch)

    # The result.

    def result(self, violation: InvariantViolation | None) -> SeedResult:
        faults = self._fault_counts()
        fault_summary = ", ".join(f"{key} {n}" for key, n in sorted(faults.items())) or "none"
        writes = self._audit_log.writes
        command_counts = sorted(self._truth.command_counts.items())
        commands = (
            ", ".join(f"{pluralize(n, 'command')} by {method}" for method, n in command_counts)
            or "no commands"
        )
        deleted, launched = writes["delete Node"], writes["create Instance"]
        if self._scenario.is_beside:
            deleted, launched = len(self._checker.history.deleted_for), writes["create NodeClaim"]
        activity = (
            f"{pluralize(writes['eviction Pod'], 'eviction')}, "
            f"{pluralize(deleted, 'node')} deleted, {commands}, "
            f"{pluralize(launched, 'instance')} launched"
        )
        total = sum(n for key, n in writes.items() if not key.endswith((" Lease", " Event")))
        claim_noun = self._scenario.karpenter_api.terms.claim_noun
        mode = " beside the model of Karpenter" if self._scenario.is_beside else ""
        verdict = "ok" if violation is None else f"FAILED {violation}"
        summary = (
            f"seed={self._scenario.seed} {verdict}; "
            f"{pluralize(len(self._scenario.node_claims), claim_noun)}{mode}, "
            f"{pluralize(total, 'write')}, "
            f"{activity}; faults: {fault_summary}"
        )
        return SeedResult(
            seed=self._scenario.seed,
            ok=violation is None,
            summary=summary,
            trace_hash=self._audit_log.trace_hash,
            trace="" if violation is None else self._format_trace(violation),
            invariant="" if violation is None else violation.invariant,
            violated_at_s=0.0 if violation is None else violation.at_s,
            writes=total,
            coverage={**self._checker.history.coverage, **faults},
            tally=self._truth.tally,
        )

    def _format_trace(self, violation: InvariantViolation) -> str:
        lines = [*self._trace_header(violation), f"seed={self._scenario.seed} {violation}"]
        keys = self._trace_keys(violation.refs)
        for replica in self._chaos.replicas:
            records = [record for record in replica.trace.all() if _is_relevant(record, keys)]
            if records:
                lines += [f"--- {replica.identity}", format_trace(records[-MAX_TRACE_RECORDS:])]
        return "\n".join(lines)

    def _trace_keys(self, refs: Iterable[Ref]) -> frozenset[str]:
        """Return the reconcile keys of these objects."""
        keys: set[str] = set()
        for ref in refs:
            keys.add(ref.name)
            obj = self._truth.get(ref.kind, ref.name, ref.namespace)
            if ref.kind == "Pod" and obj is not None:
                keys.add(obj["spec"].get("nodeName", ""))
            if ref.kind == "Instance" and obj is not None:
                keys.add(obj["spec"].get("machine", ""))
            for instance in self._truth.all("Instance"):
                if name_of(instance) in keys:
                    keys.add(instance["spec"].get("machine", ""))
        return frozenset(keys - {""})


def _draw_delays(scenario: SwarmScenario) -> SimDelays:
    shut_down_s = Random(f"termination/{scenario.seed}").choice(TERMINATION_TIMES_S)
    machine = replace(SWARM_DELAYS.machine, shut_down_s=shut_down_s)
    boot_s = scenario.provisioning.boot_s or SWARM_DELAYS.kubelet.boot_s
    kubelet = replace(SWARM_DELAYS.kubelet, boot_s=boot_s)
    return replace(SWARM_DELAYS, kubelet=kubelet, machine=machine)


def _watch_lag_s(scenario: SwarmScenario) -> float:
    """Return how long after a pod is bound unmoor may still terminate its instance without having
    seen the pod.
    """
    api, cloud = scenario.api, scenario.cloud
    lag_s = BASE_WATCH_LAG_S + (api.slow_s[1] if api.slow != NEVER else 0.0)
    return lag_s + (cloud.slow_s[1] if cloud.slow != NEVER else 0.0)


def _staleness_s(scenario: SwarmScenario) -> float:
    """Return the maximum cache age, including the hung watch timeout if watches can hang."""
    hangs = scenario.api.watch_silent != NEVER
    return _watch_lag_s(scenario) + (Timing().watch_idle_timeout_s if hangs else 0.0)


def _invisible_s(scenario: SwarmScenario) -> float:
    cloud = scenario.cloud
    if cloud.invisible != NEVER:
        return cloud.invisible_s[1]
    return cloud.lag_s[1] if cloud.lagging != NEVER else 0.0


def _cooldown_s(scenario: SwarmScenario) -> float:
    value = scenario.settings.get("unmoor.workloadMoveCooldown", "")
    return COOLDOWNS_S.get(value, InvariantTolerances(watch_lag_s=0.0).cooldown_s)


def _is_relevant(record: StepRecord, keys: frozenset[str]) -> bool:
    """Return whether the step reconciled one of ``keys``, had an effect on one, or crashed."""
    if not keys or record.key in keys or record.crash:
        return True
    descriptions = [describe_effect(outcome.effect) for outcome in record.outcomes]
    return any(key in text for key in keys for text in descriptions)
