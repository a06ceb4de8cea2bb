"""Workload controllers: ReplicaSet, Deployment, StatefulSet, DaemonSet and Job.

The structs hold only the fields needed for reports, for the simulated controllers and to tell when
evicted workloads are ready again (R3).
"""

from __future__ import annotations

from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.label_selector import LabelSelector
from unmoor.model.core.meta import Condition, Object, Struct
from unmoor.model.core.pod import PodSpec
from unmoor.model.core.taint import Toleration

DAEMON_TOLERATIONS = tuple(
    Toleration(key=key, operator=taint.EXISTS, effect=effect)
    for key, effect in (
        (names.NOT_READY, taint.NO_EXECUTE),
        (names.UNREACHABLE, taint.NO_EXECUTE),
        ("node.kubernetes.io/disk-pressure", taint.NO_SCHEDULE),
        ("node.kubernetes.io/memory-pressure", taint.NO_SCHEDULE),
        ("node.kubernetes.io/pid-pressure", taint.NO_SCHEDULE),
        (names.UNSCHEDULABLE, taint.NO_SCHEDULE),
    )
)
"""The tolerations that the DaemonSet controller adds to every pod."""


class WorkloadSpec(Struct):
    """A workload's desired replica count and its pod selector."""

    replicas: int | None = None
    selector: LabelSelector | None = None

    @property
    def desired(self) -> int:
        return 1 if self.replicas is None else self.replicas


class WorkloadStatus(Struct):
    """Observed counts."""

    replicas: int = 0
    ready_replicas: int = 0
    available_replicas: int = 0


class ReplicaSet(Object):
    """API reference: apps/v1 ReplicaSet."""

    spec: WorkloadSpec = WorkloadSpec()
    status: WorkloadStatus = WorkloadStatus()


class Deployment(Object):
    """API reference: apps/v1 Deployment."""

    spec: WorkloadSpec = WorkloadSpec()
    status: WorkloadStatus = WorkloadStatus()


class StatefulSetStatus(WorkloadStatus):
    """Observed counts of a StatefulSet, and its ``current_revision``."""

    current_revision: str = ""


class StatefulSet(Object):
    """API reference: apps/v1 StatefulSet."""

    spec: WorkloadSpec = WorkloadSpec()
    status: StatefulSetStatus = StatefulSetStatus()


class TemplateMeta(Struct):
    """The labels and annotations of a template."""

    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}


class DaemonSetStatus(Struct):
    """Observed counts of a DaemonSet."""

    desired_number_scheduled: int = 0
    number_ready: int = 0


class PodTemplate(Struct):
    """API reference: v1.PodTemplateSpec."""

    metadata: TemplateMeta = TemplateMeta()
    spec: PodSpec = PodSpec()


class DaemonSetSpec(Struct):
    """API reference: apps/v1 DaemonSetSpec."""

    selector: LabelSelector | None = None
    template: PodTemplate = PodTemplate()


class DaemonSet(Object):
    """API reference: apps/v1 DaemonSet."""

    spec: DaemonSetSpec = DaemonSetSpec()
    status: DaemonSetStatus = DaemonSetStatus()


class JobStatus(Struct):
    """Observed counts of a Job."""

    active: int = 0
    succeeded: int = 0
    failed: int = 0
    conditions: tuple[Condition, ...] = ()


class JobSpec(Struct):
    """Desired counts of a Job."""

    parallelism: int | None = None
    completions: int | None = None


class Job(Object):
    """API reference: batch/v1 Job."""

    spec: JobSpec = JobSpec()
    status: JobStatus = JobStatus()

    @property
    def is_finished(self) -> bool:
        return any(c.type in {"Complete", "Failed"} and c.is_true for c in self.status.conditions)


class ControllerRevision(Object):
    """API reference: apps/v1 ControllerRevision. A higher ``revision`` was used more recently."""

    revision: int = 0
