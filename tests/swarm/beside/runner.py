"""Runs a seed's usual scenario beside the model of Karpenter, with handovers and an observer.

The invariants judge unmoor's writes. To them, the model is one more user of the cluster.
"""

from collections.abc import Callable, Coroutine, Mapping
from random import Random

from msgspec.structs import replace

from tests.invariants.handover import BesideInvariantChecker
from tests.swarm import interruptions, versions
from tests.swarm.beside.adoption import AdoptionCheck
from tests.swarm.beside.handovers import HandoverUser
from tests.swarm.beside.processes import BesideProcesses
from tests.swarm.chaos import Interceptor
from tests.swarm.runner import SeedResult, SwarmRun
from tests.swarm.scenario import SwarmScenario, generate_scenario
from unmoor.app.operator.beside import BesideOptions, KarpenterCatalog
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.runtime.ports import Api, Cloud
from unmoor.runtime.reconcile.reconciler import Reconciler
from unmoor.sim import virtual_time
from unmoor.snapshot.instance_types import PriceSource

KARPENTER_START_S = 5.0


def is_beside(seed: int) -> bool:
    """Half of the seeds on v1 run beside Karpenter."""
    is_v1 = versions.draw_api(seed) is KarpenterApi.V1
    return is_v1 and Random(f"swarm/beside/{seed}").randrange(2) == 0


def run_beside_seed(
    seed: int,
    hours: float,
    *,
    cloud: Callable[[Api], Cloud],
    types: Mapping[str, InstanceType],
    interceptor: Interceptor | None = None,
) -> SeedResult:
    """Run any seed beside Karpenter. ``interceptor`` lets tests inject a bug."""
    drawn = generate_scenario(seed, sorted(types))
    scenario = replace(drawn, karpenter_api=KarpenterApi.V1, is_beside=True)
    if interruptions.has_interruptions(seed):
        scenario = replace(scenario, settings=scenario.settings | interruptions.SETTINGS)

    async def main() -> SeedResult:
        bugs = interceptor or Interceptor()
        return await _BesideRun(scenario, hours * 3600.0, cloud, types, bugs).run()

    return virtual_time.run(main())


class _WithCatalog(Interceptor):
    """Puts beside mode's catalog in front of each process's cloud."""

    def __init__(self, inner: Interceptor, build_catalog: Callable[[Cloud], Cloud]) -> None:
        self._inner, self._build_catalog = inner, build_catalog
        self.allows_bad_days = inner.allows_bad_days
        self.allows_rollout_controls = inner.allows_rollout_controls
        self.allows_partial_drains = inner.allows_partial_drains
        self.allows_webhook_and_owners = inner.allows_webhook_and_owners

    def wrap_api(self, api: Api) -> Api:
        return self._inner.wrap_api(api)

    def wrap_cloud(self, cloud: Cloud) -> Cloud:
        return self._build_catalog(self._inner.wrap_cloud(cloud))

    def wrap_reconcilers(self, reconcilers: tuple[Reconciler, ...]) -> tuple[Reconciler, ...]:
        return self._inner.wrap_reconcilers(reconcilers)


class _BesideRun(SwarmRun):
    _may_interrupt = False  # Instances are still interrupted, but Karpenter reads the queue.

    def __init__(
        self,
        scenario: SwarmScenario,
        seconds: float,
        cloud: Callable[[Api], Cloud],
        types: Mapping[str, InstanceType],
        interceptor: Interceptor,
    ) -> None:
        def build_catalog(port: Cloud) -> Cloud:
            return KarpenterCatalog(
                self._env.api, self._env.clock, BesideOptions(PriceSource()), port
            )

        super().__init__(scenario, seconds, cloud, types, _WithCatalog(interceptor, build_catalog))
        self._processes = BesideProcesses(self._chaos)
        self._handovers = HandoverUser(self._user, self._truth)
        self._adoption = AdoptionCheck(self._user, self._chaos)

    def _new_checker(self) -> BesideInvariantChecker:
        return BesideInvariantChecker(self._truth, self._audit_log, self._tolerances)

    async def _await_pools(self) -> None:
        await self._processes.karpenter.start()
        await self._env.clock.sleep(KARPENTER_START_S)

    def _background_tasks(self, end_s: float) -> dict[str, Coroutine[None, None, None]]:
        tasks = super()._background_tasks(end_s) | {
            "handovers": self._handovers.run(),
            "karpenter restarts": self._processes.restart_karpenter(),
            "observer": self._processes.run_observer(),
        }
        if interruptions.has_interruptions(seed := self._scenario.seed):
            injector = interruptions.InterruptionInjector(self._env, self._checker, seed)
            tasks["interruptions"] = injector.run(end_s)
        return tasks

    async def _recover(self) -> None:
        await self._processes.recover()
        await super()._recover()

    async def _converge(self) -> None:
        await super()._converge()
        if not self._checker.violations:
            await self._adoption.run()
            await self._until_quiet()
            self._check_liveness()

    async def _stop(self) -> None:
        await super()._stop()
        await self._processes.karpenter.kill()

    def _fault_counts(self) -> Mapping[str, int]:
        return {**super()._fault_counts(), **self._handovers.counts}
