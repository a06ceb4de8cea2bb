"""The processes of a run beside Karpenter: unmoor's usual ones, an observer and the model."""

from random import Random

from msgspec.structs import replace

from tests.invariants.handover import OBSERVER
from tests.swarm.chaos import LEASE, ChaosReplica, ChaosRunner
from unmoor.model.config.settings import Settings
from unmoor.runtime.ports import get_interruptions
from unmoor.sim.faults.injectors import CloudFaults, FaultyCloud
from unmoor.sim.karpenter.process import SimKarpenter

STOPPED, KILLED, OBSERVING = COVERAGE_POINTS = (
    "beside Karpenter stopped",
    "beside Karpenter killed",
    "beside observer started",
)


class _SwarmKarpenter(SimKarpenter):
    """Retries less often, as unmoor does in a swarm run, to keep long simulations fast."""

    def _read_settings(self) -> Settings:
        settings = super()._read_settings()
        timing = replace(
            settings.timing,
            drain_poll_interval_s=15.0,
            max_eviction_backoff_s=40.0,
            pending_pod_retry_interval_s=40.0,
        )
        return replace(settings, timing=timing)


class BesideProcesses:
    """Starts and stops Karpenter and the observer at random times."""

    def __init__(self, chaos: ChaosRunner) -> None:
        env, faults = chaos.env, chaos.scenario.cloud
        self._clock, self._counts, self._seed = env.clock, chaos.counts, chaos.scenario.seed
        # The model is not under test, so it gets only the faults that replacements depend on.
        launch_faults = CloudFaults(
            stock_out=faults.stock_out, failed=faults.failed, slow=faults.slow
        )
        rng = Random(f"swarm/karpenter cloud/{self._seed}")
        self._cloud = FaultyCloud(env.cloud, rng, env.clock, launch_faults)
        self.karpenter = _SwarmKarpenter(env, cloud=self._cloud)
        self.karpenter.interruptions = get_interruptions(env.cloud, env.clock)
        self._observer = ChaosReplica(chaos, OBSERVER, LEASE, is_observing=True)
        chaos.replicas.append(self._observer)

    async def restart_karpenter(self) -> None:
        """A short outage pauses unmoor's commands, and a long one cancels them."""
        rng = Random(f"swarm/karpenter restarts/{self._seed}")
        interval_s = rng.choice((400.0, 1200.0, 3600.0))
        while True:
            await self._clock.sleep(rng.expovariate(1 / interval_s))
            event = rng.choice((STOPPED, KILLED))
            self._counts[event] += 1
            await (self.karpenter.stop() if event == STOPPED else self.karpenter.kill())
            await self._clock.sleep(rng.uniform(0.0, rng.choice((30.0, 300.0))))
            await self.karpenter.start()

    async def run_observer(self) -> None:
        rng, process = Random(f"swarm/observer/{self._seed}"), self._observer.process
        while True:
            await self._observer.start()
            self._counts[OBSERVING] += 1
            await self._clock.sleep(rng.uniform(60.0, 1200.0))
            await (process.stop() if rng.randrange(2) else process.kill())
            await self._clock.sleep(rng.uniform(0.0, 1800.0))

    async def recover(self) -> None:
        self._cloud.disable_faults()
        self.karpenter.raise_if_crashed()
        if not self.karpenter.is_running:
            await self.karpenter.start()
