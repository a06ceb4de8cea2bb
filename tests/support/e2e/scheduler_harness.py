"""Checks predicted placements against the real kube-scheduler.

Each case creates a cluster of hollow nodes with its bound pods, then starts a fresh kube-scheduler,
which sees that cluster only. Pods with a predicted node are created in order, each after the
previous one is decided. Pods predicted to be unschedulable come last, when one failure is
conclusive.

Nothing provisions or binds volumes, so a pod with a WaitForFirstConsumer volume counts as bound
once kube-scheduler has recorded its selected node.
"""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from tests.support.controlplane import Component, ControlPlane
from tests.support.e2e import hollow_cluster
from tests.support.e2e.hollow_cluster import HollowCluster
from tests.support.e2e.raw_client import RawClient
from tests.support.e2e.scheduler_extender import FLAGS, PROFILE, NominationExtender
from tests.support.e2e.scheduling_watcher import SchedulingWatcher
from unmoor.model.core.meta import JSON

SCHEDULER: Final = "kube-scheduler"
DISABLED_ADMISSION_PLUGINS: Final = (
    "ServiceAccount",  # no controller creates the accounts
    "TaintNodesByCondition",  # no controller would remove a new node's taint
    "StorageObjectInUseProtection",  # or the finalizers of PVCs
    "Priority",  # there are no PriorityClasses
    "RuntimeClass",  # there are no RuntimeClasses
)


class Prediction(NamedTuple):
    """A pod and its predicted node, or None if it is predicted to be unschedulable.

    ``stricter_rule`` names the rule, stricter than kube-scheduler's, that makes it unschedulable.
    """

    pod: JSON
    node: str | None = None
    stricter_rule: str | None = None


class SchedulingCase(NamedTuple):
    """A cluster with its bound pods, and the predictions for incoming pods."""

    objects: Sequence[JSON]
    predictions: Sequence[Prediction]


@dataclass(frozen=True)
class PredictionResult:
    """The actual result for a prediction. ``feasible`` nodes passed kube-scheduler's filters."""

    pod: str
    predicted: str | None
    stricter_rule: str | None
    bound: str | None
    feasible: frozenset[str]
    message: str

    @property
    def is_correct(self) -> bool:
        """Whether kube-scheduler agreed with the prediction."""
        return self.bound == self.predicted or (
            self.predicted is None and self.stricter_rule is not None
        )

    def __str__(self) -> str:
        """Describe the prediction and the actual result."""
        actual = f"bound to {self.bound}" if self.bound else f"nowhere: {self.message}"
        return f"{self.pod}: predicted {self.predicted or 'nowhere'}; {actual}"


def control_plane(directory: Path) -> ControlPlane:
    """Return a control plane without kube-scheduler; each case starts its own."""
    extra: dict[Component, Sequence[str]] = {
        "kube-apiserver": [f"--disable-admission-plugins={','.join(DISABLED_ADMISSION_PLUGINS)}"],
        "kube-scheduler": [f"--config={_configuration(directory)}", *FLAGS],
    }
    return ControlPlane(directory=directory, components=(), extra_args=extra)


def _configuration(directory: Path) -> Path:
    return directory / "promises.json"


@contextlib.asynccontextmanager
async def open_harness(plane: ControlPlane) -> AsyncIterator[SchedulerHarness]:
    """Open a harness on a plane from :func:`control_plane`."""
    async with NominationExtender() as extender, RawClient(plane) as client:
        yield SchedulerHarness(plane, client, extender, HollowCluster(client))


@dataclass(frozen=True)
class SchedulerHarness:
    """Runs scheduling cases, one at a time."""

    plane: ControlPlane
    client: RawClient
    extender: NominationExtender
    cluster: HollowCluster

    async def verify(self, case: SchedulingCase) -> list[PredictionResult]:
        """Return the result of each prediction, in scheduling order."""
        self.extender.reset(
            {
                hollow_cluster.key(prediction.pod): prediction.node
                for prediction in case.predictions
                if prediction.node is not None
            }
        )
        async with self.session(
            case.objects, [prediction.pod for prediction in case.predictions]
        ) as watcher:
            return await self._schedule_all(case, watcher)

    @contextlib.asynccontextmanager
    async def session(
        self, objects: Sequence[JSON], incoming: Sequence[JSON], scoring: str = ""
    ) -> AsyncIterator[SchedulingWatcher]:
        """Create the cluster and run a fresh kube-scheduler for the duration of the block."""
        configuration = self.extender.configuration(self.plane.kubeconfig, scoring)
        _configuration(self.plane.directory).write_text(json.dumps(configuration))
        try:
            await self.cluster.populate(objects, incoming)
            await asyncio.to_thread(self.plane.start_component, SCHEDULER)
            try:
                async with self._watching() as watcher:
                    yield watcher
            except ExceptionGroup as group:  # from the case and its watches
                raise group.exceptions[0] from None
            finally:
                await asyncio.to_thread(self.plane.stop_component, SCHEDULER)
        finally:
            await self.cluster.clear()

    async def create_pod(self, pod: JSON) -> str:
        """Create a pending pod and return its UID."""
        pending = {field: pod[field] for field in pod if field != "status"}
        pending["spec"] = {**pod["spec"], "schedulerName": PROFILE}
        created = await self.cluster.create(pending)
        uid: str = created["metadata"]["uid"]
        return uid

    async def _schedule_all(
        self, case: SchedulingCase, watcher: SchedulingWatcher
    ) -> list[PredictionResult]:
        placed = [prediction for prediction in case.predictions if prediction.node is not None]
        unschedulable = [prediction for prediction in case.predictions if prediction.node is None]
        results = [
            await self._wait_for_result(prediction, await self.create_pod(prediction.pod), watcher)
            for prediction in placed
        ]
        # A pod with a stricter rule may bind anyway and block others, so it goes last.
        for has_stricter_rule in (False, True):
            batch = [
                prediction
                for prediction in unschedulable
                if (prediction.stricter_rule is not None) is has_stricter_rule
            ]
            uids = await asyncio.gather(*(self.create_pod(prediction.pod) for prediction in batch))
            results += [
                await self._wait_for_result(*pair, watcher)
                for pair in zip(batch, uids, strict=True)
            ]
        return results

    async def _wait_for_result(
        self, prediction: Prediction, uid: str, watcher: SchedulingWatcher
    ) -> PredictionResult:
        decision = await watcher.wait_for_decision(uid)
        return PredictionResult(
            pod=hollow_cluster.key(prediction.pod),
            predicted=prediction.node,
            stricter_rule=prediction.stricter_rule,
            bound=decision.node,
            feasible=frozenset(self.extender.feasible.get(uid, ())),
            message=decision.message,
        )

    @contextlib.asynccontextmanager
    async def _watching(self) -> AsyncIterator[SchedulingWatcher]:
        watcher = SchedulingWatcher(self.extender)
        since = (await self.client.get("/api/v1/pods?limit=1"))["metadata"]["resourceVersion"]
        async with asyncio.TaskGroup() as watches:
            tasks = [
                watches.create_task(watcher.follow(self.client.watch(path, since)))
                for path in (
                    f"/api/v1/pods?fieldSelector=spec.schedulerName={PROFILE}",
                    "/api/v1/persistentvolumeclaims",
                    "/api/v1/persistentvolumes",
                )
            ]
            try:
                yield watcher
            finally:
                for task in tasks:
                    task.cancel()
