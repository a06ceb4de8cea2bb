"""The Job controller: creates pods until enough have succeeded, too many have failed or time is up.

A Job without ``completions`` is a work queue. It creates no pod after the first success, and is
complete once its other pods have ended, even if they were evicted.

A pod deleted before it finishes counts as failed, as in a real cluster. Counted pods are tracked in
memory. Pods finish according to the kubelet's ``run-seconds`` annotation, and are never restarted
in place.
"""

from math import inf
from typing import Any, ClassVar, NamedTuple

from unmoor.model.core.meta import JSON
from unmoor.model.core.workload import Job
from unmoor.model.kinds import JOBS, PODS
from unmoor.model.moment import Moment, rfc3339
from unmoor.sim.controller import ControllerContext, Key
from unmoor.sim.controllers.pod_control import WorkloadController

DEFAULT_BACKOFF_LIMIT = 6
"""The default of batch/v1 ``JobSpec.backoffLimit``."""


class _Outcome(NamedTuple):
    """How a Job ends: the interim and the terminal condition, with their reason and message."""

    conditions: tuple[str, str]
    reason: str
    message: str


_FAILED = ("FailureTarget", "Failed")
_COMPLETE = _Outcome(
    ("SuccessCriteriaMet", "Complete"),
    "CompletionsReached",
    "Reached expected number of succeeded pods",
)
_OUT_OF_RETRIES = _Outcome(
    _FAILED, "BackoffLimitExceeded", "Job has reached the specified backoff limit"
)
_OUT_OF_TIME = _Outcome(
    _FAILED, "DeadlineExceeded", "Job was active longer than specified deadline"
)


class JobController(WorkloadController):
    """Manages the pods of each Job and counts their outcomes."""

    owner = JOBS
    kinds: ClassVar[tuple[str, ...]] = (JOBS.kind, PODS.kind)

    def __init__(self, ctx: ControllerContext) -> None:
        super().__init__(ctx)
        self._succeeded: dict[str, set[str]] = {}
        self._failed: dict[str, set[str]] = {}
        self._started_at: dict[str, float] = {}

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
        succeeded = max(len(self._succeeded.get(owner.uid, ())), owner.status.succeeded)
        failed = max(len(self._failed.get(owner.uid, ())), owner.status.failed)
        started_at = self._started_at.setdefault(owner.uid, moment.mono)
        deadline = started_at + spec.get("activeDeadlineSeconds", inf)
        outcome = None
        if failed > spec.get("backoffLimit", DEFAULT_BACKOFF_LIMIT):
            outcome = _OUT_OF_RETRIES
        elif moment.mono >= deadline:
            outcome = _OUT_OF_TIME
        elif self._is_complete(owner, succeeded):
            outcome = _COMPLETE
        if outcome:
            for pod in self.active_pods(owner):
                await self.ctx.delete(pod)
        else:
            for _ in range(_count_desired(owner, succeeded) - len(self.active_pods(owner))):
                await self.create_numbered_pod(owner, spec["template"])
        await self._update_status(owner, succeeded, failed, moment, outcome)
        return None if outcome or deadline == inf else deadline

    def _is_complete(self, owner: Job, succeeded: int) -> bool:
        if owner.spec.completions is not None:
            return succeeded >= owner.spec.completions
        return succeeded > 0 and all(pod.is_terminal for pod in self.store.pods_owned_by(owner.uid))

    async def _update_status(
        self, owner: Job, succeeded: int, failed: int, moment: Moment, outcome: _Outcome | None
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
            details = {"status": "True", "reason": outcome.reason, "message": outcome.message}
            details |= {"lastProbeTime": now, "lastTransitionTime": now}
            status["conditions"] = [{"type": name, **details} for name in outcome.conditions]
        if outcome is _COMPLETE:
            status["completionTime"] = now
        if last_status != status:
            await self.patch_status(owner, status if last_status else {**status, "startTime": now})
            self._last_status[owner.uid] = status


def _count_desired(job: Job, succeeded: int) -> int:
    """Return up to how many active pods the Job creates."""
    parallelism = job.spec.parallelism or 1
    if job.spec.completions is None:
        return 0 if succeeded else parallelism
    return min(parallelism, job.spec.completions - succeeded)
