"""The Job controller: creates pods until enough have succeeded or too many have failed.

A pod deleted before it finishes counts as failed, as in a real cluster. Counted pods are tracked in
memory. Pods finish according to the kubelet's ``run-seconds`` annotation, and are never restarted
in place.
"""

from __future__ import annotations

from typing import Any, ClassVar

from unmoor.model.core.meta import JSON
from unmoor.model.core.workload import Job
from unmoor.model.kinds import JOBS, PODS
from unmoor.model.moment import Moment, rfc3339
from unmoor.sim.controller import ControllerContext, Key
from unmoor.sim.controllers.pod_control import WorkloadController

DEFAULT_BACKOFF_LIMIT = 6
"""The default of batch/v1 ``JobSpec.backoffLimit``."""

_INTERIM_CONDITIONS = {"Complete": "SuccessCriteriaMet", "Failed": "FailureTarget"}
"""The condition that precedes each terminal condition."""
_REASONS = {
    "Complete": {
        "reason": "CompletionsReached",
        "message": "Reached expected number of succeeded pods",
    },
    "Failed": {
        "reason": "BackoffLimitExceeded",
        "message": "Job has reached the specified backoff limit",
    },
}


class JobController(WorkloadController):
    """Manages the pods of each Job and counts their outcomes."""

    owner = JOBS
    kinds: ClassVar[tuple[str, ...]] = (JOBS.kind, PODS.kind)

    def __init__(self, ctx: ControllerContext) -> None:
        super().__init__(ctx)
        self._succeeded: dict[str, set[str]] = {}
        self._failed: dict[str, set[str]] = {}

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Record each pod's outcome; one deleted before it finishes counts as failed."""
        if kind == PODS.kind:
            pod = new if new is not None else old
            controller = pod.metadata.controller if pod is not None else None
            if pod is None or controller is None or controller.qualified_kind != JOBS.kind:
                return
            if pod.status.phase == "Succeeded":
                self._succeeded.setdefault(controller.uid, set()).add(pod.uid)
            elif pod.status.phase == "Failed" or new is None:
                self._failed.setdefault(controller.uid, set()).add(pod.uid)
        super().on_event(kind, old, new)

    async def sync(self, key: Key, moment: Moment) -> float | None:
        owner = self.store.get(JOBS, key[1], key[0])
        if owner is None or owner.is_deleting or owner.is_finished:
            return None
        spec = await self.get_spec(owner)
        completions = owner.spec.completions or 1
        succeeded = max(len(self._succeeded.get(owner.uid, ())), owner.status.succeeded)
        failed = max(len(self._failed.get(owner.uid, ())), owner.status.failed)
        if succeeded >= completions:
            await self._update_status(owner, succeeded, failed, moment, "Complete")
            return None
        if failed > spec.get("backoffLimit", DEFAULT_BACKOFF_LIMIT):
            for pod in self.active_pods(owner):
                await self.ctx.delete(pod)
            await self._update_status(owner, succeeded, failed, moment, "Failed")
            return None
        desired_active = min(owner.spec.parallelism or 1, completions - succeeded)
        for _ in range(desired_active - len(self.active_pods(owner))):
            await self.create_numbered_pod(owner, spec["template"])
        await self._update_status(owner, succeeded, failed, moment)
        return None

    async def _update_status(
        self, owner: Job, succeeded: int, failed: int, moment: Moment, outcome: str = ""
    ) -> None:
        pods = self.active_pods(owner)
        status: JSON = {
            "terminating": self.count_terminating(owner),
            "uncountedTerminatedPods": {},
            "active": 0 if outcome else len(pods),
            "ready": sum(pod.is_ready for pod in pods),
            "succeeded": succeeded,
            "failed": failed,
        }
        now = rfc3339(moment.wall)
        last_status = self._last_status.get(owner.uid)
        if outcome:
            times = {"lastProbeTime": now, "lastTransitionTime": now}
            status["conditions"] = [
                {"type": condition_type, "status": "True", **_REASONS[outcome], **times}
                for condition_type in (_INTERIM_CONDITIONS[outcome], outcome)
            ]
        if outcome == "Complete":
            status["completionTime"] = now
        if last_status != status:
            await self.patch_status(owner, status if last_status else {**status, "startTime": now})
            self._last_status[owner.uid] = status
