"""Runs ``unmoor status`` on a simulated cluster, for the invariants that judge it."""

from collections.abc import Iterable

from msgspec.structs import replace
from prometheus_client.parser import text_string_to_metric_families

from tests.invariants.status import ListedStatus
from unmoor.analysis.status.report import build_status
from unmoor.analysis.status.schema import ProblemKind, StatusReport
from unmoor.analysis.status.setup import IGNORED, KARPENTER
from unmoor.app.observability.metrics import Metrics
from unmoor.model.cluster import Event, ObjectReference
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.kinds import DISRUPTIONS
from unmoor.runtime.operator import Operator
from unmoor.runtime.reconcile.loop import InlineExecutor
from unmoor.runtime.trace import StepRecord
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.environment import Environment
from unmoor.snapshot import loader
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.setup import get_setup
from unmoor.snapshot.sources import live
from unmoor.snapshot.types import ClusterSnapshot, Inventory
from unmoor.steps.effects import MetricSample, Publish

HELD_METRIC, HELD_THRESHOLD_S = "unmoor_webhook_held_seconds", 600
"""The rule of the alert for a client's drain without progress."""
STALLED_GAUGE = "deprovisioning_stalled_commands"
"""``UnmoorDrainStalled`` fires for each blocker for which this is above zero."""
_NO_SYMPTOMS = {ProblemKind.CONTROLLER, KARPENTER, ProblemKind.HANDOVER, IGNORED, "expiry"}
"""The swarm stops controllers and reverts handovers at any time, after which Karpenter ignores
the annotations of the pool. An expiry is a forecast.
"""


async def read_snapshot(env: Environment, warnings: Iterable[Event] = ()) -> ClusterSnapshot:
    """Read the server as the command does, so that no fault of a controller's cache shows."""
    api, inventory = DirectApi(env.server), Inventory()
    inventory.events += warnings
    await live.read_warnings(api, inventory)
    await live.read_cluster(api, env.clock, inventory)
    return loader.assemble(inventory, PriceSource())


class StatusReader:
    """Collects the warnings of kube-scheduler and the other controllers, which the status reads.

    They stay in memory, since only the status needs them, and API writes would slow every seed.
    """

    def __init__(self, env: Environment) -> None:
        self._env = env
        self._warnings: dict[Publish, Event] = {}
        env.ctx.record_event = self._record

    def _record(self, event: Publish) -> None:
        if not event.is_warning:
            return
        now, ref = self._env.clock.wall(), event.regarding
        first = self._warnings.get(event) or Event(
            metadata=ObjectMeta(name=f"{ref.name}.{len(self._warnings)}", creation_timestamp=now),
            involved_object=ObjectReference(ref.kind, ref.namespace, ref.name, ref.uid),
            reason=event.reason,
            message=event.message,
            type="Warning",
        )
        self._warnings[event] = replace(first, last_timestamp=now)

    async def read(self) -> ListedStatus:
        return summarize(await self._build())

    async def read_causes(self) -> frozenset[str]:
        """Return the nodes for which a problem, a hold or a held drain gives a cause."""
        report = await self._build()
        refs = (ref.partition("/") for ref in summarize(report).objects)
        held = (drain.node for drain in report.webhook.drains) if report.webhook else ()
        return frozenset((*held, *(name for kind, _, name in refs if kind == "node")))

    async def _build(self) -> StatusReport:
        snapshot = await read_snapshot(self._env, self._warnings.values())
        return build_status(snapshot.store, snapshot.moment, get_setup(snapshot))


class AlertReader:
    """Observes the steps of one process. It keeps only the samples that the alerts need."""

    def __init__(self) -> None:
        self._gauges: dict[str, MetricSample] = {}

    def record(self, record: StepRecord) -> None:
        self.add(record.step.metrics)

    def add(self, samples: Iterable[MetricSample]) -> None:
        for sample in samples:
            if sample.name == STALLED_GAUGE:
                self._gauges[sample.labels["blocker"]] = sample

    async def read(self, controller: Operator) -> frozenset[str]:
        """Scrape the metrics, and return the nodes whose blocked drains raise an alert."""
        metrics = Metrics(controller.ports.clock)
        metrics.view = controller.store
        for gauge in self._gauges.values():
            metrics.record_sample(gauge)
        families = text_string_to_metric_families((await metrics.scrape(InlineExecutor())).decode())
        samples = [sample for family in families for sample in family.samples if sample.value]
        held = (s for s in samples if s.name == HELD_METRIC and s.value > HELD_THRESHOLD_S)
        blockers = {s.labels["blocker"] for s in samples if s.name == f"unmoor_{STALLED_GAUGE}"}
        commands = controller.store.sorted(DISRUPTIONS)
        stalled = (n for c in commands if c.stall and c.stall.reason in blockers for n in c.nodes)
        return frozenset((*(s.labels["node_name"] for s in held), *(n.name for n in stalled)))


def summarize(report: StatusReport) -> ListedStatus:
    objects = {ref for problem in report.problems for ref in problem.objects}
    objects.update(f"node/{node}" for hold in report.holds for node in hold.nodes)
    unserved = {name for problem in report.problems for name in problem.pools}
    objects.update(pool.object for pool in report.pools if pool.name in unserved)
    causes = (problem.cause for problem in report.problems if problem.kind not in _NO_SYMPTOMS)
    return ListedStatus(tuple(causes), frozenset(objects))
