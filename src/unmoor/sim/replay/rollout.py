"""Gives the NodePools a new template, and measures its rollout in a simulated or a real cluster.

The template differs in one label, which the simulated kubelets read. On a bad template no pod
becomes ready, as with a broken node image, and it is reverted after a fixed time.

In the trace ``busy``, deploys take the room of new nodes or land on old ones, and pods that scale
up can land on a bad image under either controller. ``--compare`` does not replay a bad image with
``Balanced``, since that policy only changes consolidation.

The report has these keys in ``rollout``:

- ``isFinished``, ``driftedNodesAfter``: Whether the replay reached its end within ``--hours``, and
  how many nodes lacked the current template then.
- ``templateChangeSeconds``: When the template was changed, and when it was reverted.
- ``rolloutSeconds``, ``pricePerHourWhenDone``, ``extraSpent``: When the last drifted node was
  removed, the price at that time, and the USD spent until then beyond the starting price.
- ``recoverySeconds``: The time from the revert until the workloads that were down had a ready pod,
  or until the replay ended. It is null without a revert.
- ``workloadsDown``, ``majoritiesLost``: The number of workloads that had any downtime, and of those
  with three or more replicas that lost at least half.
- ``statefulSetMajoritiesLost``: The number of StatefulSets among the workloads in
  ``majoritiesLost``.
- ``evictionsPerMovedPod``: The evictions, divided by the number of original pods that were evicted.
  The pods of a deploy are not original, so it is too high in the trace ``busy``.
- ``secondsPerNode``: How long a drifted node waited on average, once it was chosen: for the
  ``launch``, for ``evictions``, only for ``surges``, for ``podTermination`` and for its
  ``deletion``.
"""

from collections.abc import Callable, Sequence
from typing import Any, Literal

import msgspec

from unmoor.model import kinds, names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import round_usd
from unmoor.model.karpenter.api import Origin
from unmoor.model.moment import HOUR, MINUTE
from unmoor.model.state.snapshot import View
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Api, Clock
from unmoor.sim.demo.cost_report import CostReport
from unmoor.sim.node.kubelet import READY
from unmoor.sim.replay.workload_meter import WorkloadMeter

type Template = Literal["good", "bad"]
POLL_S = 2.0
REVERT_AFTER_S = 15 * MINUTE
CONSOLIDATION_S = 10 * MINUTE
"""A good rollout is followed for this long after its end, since consolidation moves pods again."""
STAGES = ("launch", "evictions", "surges", "podTermination", "deletion")
"""What a node waits for after a controller has chosen it."""
_LAUNCH, _EVICTIONS, _SURGES, _POD_TERMINATION, _DELETION = STAGES


class RolloutStats(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The figures of a rollout. The module's docstring describes them."""

    is_finished: bool
    rollout_seconds: int
    recovery_seconds: int | None
    drifted_nodes_after: int
    workloads_down: int
    majorities_lost: int
    stateful_set_majorities_lost: int = 0
    evictions_per_moved_pod: float
    price_per_hour_when_done: float | None
    extra_spent: float | None
    seconds_per_node: dict[str, float]
    template_change_seconds: tuple[int, ...] = ()


def list_pools(view: View) -> list[str]:
    """Return the names of the pools that get the new template."""
    pools = view.sorted(kinds.NODE_POOLS)
    return [pool.name for pool in pools if pool.origin is Origin.NODE_POOL and not pool.is_static]


def describe_rollout(template: Template) -> str:
    if template == "good":
        return "a new node image"
    return (
        "a node image on which no pod becomes ready, and its revert after "
        f"{REVERT_AFTER_S / MINUTE:g} minutes"
    )


class RolloutPlayer:
    """Plays one rollout. Evictions per moved pod are too high if the workloads deploy or scale."""

    def __init__(
        self, store: Store, clock: Clock, meter: WorkloadMeter, get_cost: Callable[[], CostReport]
    ) -> None:
        self._store, self._clock, self._meter, self._get_cost = store, clock, meter, get_cost
        self._pools: Sequence[str] = ()
        self._label: str | None = None
        self._first_pods = {pod.uid for pod in store.all(kinds.PODS).values()}
        self._evicted: set[str] = set()
        self._draining: set[str] = set()
        self._chosen: set[str] = set()
        self._stage_s = dict.fromkeys(STAGES, 0.0)
        self._drifted: set[str] = set()
        self._started_at = self._done_at = clock.now().mono
        self._cost_when_done = get_cost()
        self._recovery_s: int | None = None
        self._template_changes: list[int] = []
        self.is_finished = False
        store.subscribe(self._on_change)

    async def run(self, api: Api, pools: Sequence[str], template: Template) -> None:
        """Return when the rollout is over, which may be never."""
        self._pools = pools
        await self._clock.sleep(POLL_S)  # Karpenter must first have hashed the old template.
        await self._set_label(api, names.TRUE if template == "good" else "false")
        if template == "good":
            while self._drifted or self._clock.now().mono < self._done_at + CONSOLIDATION_S:
                await self._poll()
        else:
            while self._clock.now().mono < self._started_at + REVERT_AFTER_S:
                await self._poll()
            await self._revert(api)
        self.is_finished = True

    async def _revert(self, api: Api) -> None:
        await self._set_label(api, None)
        reverted_at, self._recovery_s = self._clock.now().mono, 0
        # Consolidation may take other workloads down later, which is not due to the template.
        down = self._meter.outages.list_down()
        while down or self._drifted:
            await self._poll()
            if down:
                self._recovery_s = round(self._clock.now().mono - reverted_at)
            down &= self._meter.outages.list_down()

    async def _set_label(self, api: Api, value: str | None) -> None:
        patch = {"spec": {"template": {"metadata": {"labels": {READY: value}}}}}
        for name in self._pools:
            await api.patch(kinds.NODE_POOLS.ref(name), patch)
        self._label = value
        self._template_changes.append(round(self._clock.now().mono - self._started_at))
        self._drifted = self._find_drifted()

    def _find_drifted(self) -> set[str]:
        return {
            claim.name
            for claim in self._store.all(kinds.NODE_CLAIMS).values()
            if claim.node_pool_name in self._pools
            and claim.metadata.labels.get(READY) != self._label
            and not claim.is_gone
        }

    async def _poll(self) -> None:
        before_s, before = self._clock.now().mono, self._drifted
        await self._clock.sleep(POLL_S)
        now_s, self._drifted = self._clock.now().mono, self._find_drifted()
        if before - self._drifted:
            self._done_at, self._cost_when_done = now_s, self._get_cost()
        for claim in filter(None, map(self._store.node_claim, sorted(self._drifted))):
            node = self._store.node(claim.node_name)
            if node and (node.disruption or node.has_taint(names.KARPENTER_DISRUPTED)):
                self._chosen.add(node.name)
                self._stage_s[self._get_stage(node)] += now_s - before_s
            else:
                self._draining.discard(claim.node_name)  # Its command may have been cancelled.

    def _get_stage(self, node: Node) -> str:
        pods = [pod for pod in self._store.pods_on(node.name) if not pod.is_daemon_or_static]
        if not (running := [pod for pod in pods if not pod.is_deleting]):
            return _POD_TERMINATION if pods else _DELETION
        if node.name not in self._draining:
            return _LAUNCH
        return _SURGES if all(pod.is_released for pod in running) else _EVICTIONS

    def _on_change(self, _kind: str, old: Any, new: Any) -> None:
        if not isinstance(pod := new or old, Pod):
            return
        if pod.uid in self._meter.moves.evicted or (pod.is_released and pod.is_deleting):
            self._evicted.add(pod.uid)
        if pod.uid in self._evicted or pod.is_released:
            self._draining.add(pod.node_name)

    def get_stats(self) -> RolloutStats:
        cost, done_s = self._cost_when_done, self._done_at - self._started_at
        usual_usd = (cost.usd_per_h_before or 0.0) * done_s / HOUR
        moved, nodes = len(self._evicted & self._first_pods), len(self._chosen)
        return RolloutStats(
            is_finished=self.is_finished,
            rollout_seconds=round(done_s),
            recovery_seconds=self._recovery_s,
            drifted_nodes_after=len(self._drifted),
            workloads_down=self._meter.outages.count_ever_down(),
            majorities_lost=len(self._meter.outages.lost_majority),
            stateful_set_majorities_lost=len(self._meter.outages.lost_quorum),
            evictions_per_moved_pod=round(len(self._evicted) / (moved or 1), 2),
            price_per_hour_when_done=cost.usd_per_h_after,
            extra_spent=None if cost.spent_usd is None else round_usd(cost.spent_usd - usual_usd),
            seconds_per_node={k: round(s / (nodes or 1), 1) for k, s in self._stage_s.items()},
            template_change_seconds=tuple(self._template_changes),
        )
