"""Workload controllers: ReplicaSet, Deployment, StatefulSet, DaemonSet, Job and CronJob.

The structs hold only the fields needed for reports, for the simulated controllers, to predict
replacement pods, and to tell when evicted workloads are ready again.
"""

from datetime import datetime

from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.label_selector import LabelSelector
from unmoor.model.core.meta import Object, Struct, TimedCondition
from unmoor.model.core.pdb import scale_int_or_percent
from unmoor.model.core.pod import Pod, PodSpec
from unmoor.model.core.taint import Toleration
from unmoor.model.requirement import parse_int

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
REVISION_HASH = "controller-revision-hash"


class ReplicaTemplate(Struct):
    """A pod template without metadata, so that revisions with equal specs share one object."""

    spec: PodSpec = PodSpec()


class TemplateMeta(Struct):
    """The labels and annotations of a template."""

    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}


class PodTemplate(ReplicaTemplate):
    """API reference: v1.PodTemplateSpec."""

    metadata: TemplateMeta = TemplateMeta()


class WorkloadSpec(Struct):
    """A workload's desired replica count, its pod selector and its pod template."""

    replicas: int | None = None
    selector: LabelSelector | None = None
    template: ReplicaTemplate | None = None
    min_ready_seconds: int = 0

    @property
    def desired(self) -> int:
        return 1 if self.replicas is None else self.replicas


class WorkloadStatus(Struct):
    """Observed counts."""

    replicas: int = 0
    ready_replicas: int = 0
    available_replicas: int = 0


class ReplicaSetStatus(WorkloadStatus):
    """Observed counts of a ReplicaSet, and whether it fails to create pods."""

    ready_replicas: int = 0
    conditions: tuple[TimedCondition, ...] = ()


class ReplicaSet(Object):
    """API reference: apps/v1 ReplicaSet."""

    spec: WorkloadSpec = WorkloadSpec()
    status: ReplicaSetStatus = ReplicaSetStatus()

    def is_current(self, pod: Pod) -> bool:
        """Return whether the pod is known to come from the present template.

        A Deployment creates another ReplicaSet instead of changing a template.
        """
        revision = self.metadata.labels.get(names.POD_TEMPLATE_HASH)
        return revision is not None and revision == pod.metadata.labels.get(names.POD_TEMPLATE_HASH)


class RollingUpdateDeployment(Struct):
    """API reference: apps/v1 RollingUpdateDeployment."""

    max_surge: int | str = "25%"
    max_unavailable: int | str = "25%"


class DeploymentStrategy(Struct):
    """API reference: apps/v1 DeploymentStrategy."""

    type: str = "RollingUpdate"
    rolling_update: RollingUpdateDeployment = RollingUpdateDeployment()


class DeploymentSpec(WorkloadSpec):
    """API reference: apps/v1 DeploymentSpec."""

    template: PodTemplate | None = None
    strategy: DeploymentStrategy = DeploymentStrategy()
    paused: bool = False
    progress_deadline_seconds: int = 600

    @property
    def max_surge(self) -> int:
        """How many pods may run in addition to the desired ones."""
        if self.strategy.type == "Recreate":
            return 0
        return max(scale_int_or_percent(self.strategy.rolling_update.max_surge, self.desired), 0)

    @property
    def max_unavailable(self) -> int:
        """How many of the desired pods an update may take down. ``Recreate`` takes them all."""
        if self.strategy.type == "Recreate":
            return self.desired
        return scale_max_unavailable(self.strategy.rolling_update.max_unavailable, self.desired)


class DeploymentCondition(Struct):
    """API reference: apps/v1 DeploymentCondition, without the texts that change in a rollout."""

    type: str = ""
    status: str = "Unknown"
    last_transition_time: datetime | None = None


class DeploymentStatus(WorkloadStatus):
    """Observed counts of a Deployment, and since when it has or lacks its minimum availability."""

    conditions: tuple[DeploymentCondition, ...] = ()


class Deployment(Object):
    """API reference: apps/v1 Deployment."""

    spec: DeploymentSpec = DeploymentSpec()
    status: DeploymentStatus = DeploymentStatus()


class StatefulSetStatus(WorkloadStatus):
    """Observed counts of a StatefulSet, and the revisions before and after its rollout."""

    current_revision: str = ""
    update_revision: str = ""


class RollingUpdate(Struct):
    """API reference: apps/v1 RollingUpdateStatefulSetStrategy."""

    partition: int = 0
    max_unavailable: int | str = 1


class UpdateStrategy(Struct):
    """API reference: apps/v1 StatefulSetUpdateStrategy."""

    type: str = "RollingUpdate"
    rolling_update: RollingUpdate = RollingUpdate()


class Ordinals(Struct):
    """API reference: apps/v1 StatefulSetOrdinals."""

    start: int = 0


class StatefulSetSpec(WorkloadSpec):
    """API reference: apps/v1 StatefulSetSpec."""

    template: PodTemplate | None = None
    update_strategy: UpdateStrategy = UpdateStrategy()
    ordinals: Ordinals = Ordinals()
    pod_management_policy: str = "OrderedReady"

    @property
    def max_unavailable(self) -> int:
        """How many pods a rolling update takes down at once."""
        return scale_max_unavailable(
            self.update_strategy.rolling_update.max_unavailable, self.desired
        )


class StatefulSet(Object):
    """API reference: apps/v1 StatefulSet."""

    spec: StatefulSetSpec = StatefulSetSpec()
    status: StatefulSetStatus = StatefulSetStatus()

    def is_current(self, pod: Pod) -> bool:
        """Return whether the pod is known to come from the present template."""
        return self.status.update_revision == pod.metadata.labels.get(REVISION_HASH)

    def may_be_outdated(self, pod: Pod) -> bool:
        """Return whether the revisions, or else the strategy, suggest an older template."""
        if self.status.update_revision and REVISION_HASH in pod.metadata.labels:
            return not self.is_current(pod)
        return self.spec.update_strategy.type == "OnDelete"

    def keeps_old_revision(self, pod_name: str) -> bool:
        """Return whether a partition makes the controller recreate a pod from an older template."""
        partition, status = self.spec.update_strategy.rolling_update.partition, self.status
        if not partition or "" != status.current_revision == status.update_revision:
            return False
        ordinal = _get_ordinal(pod_name)
        return ordinal is not None and ordinal < self.spec.ordinals.start + partition

    def creates_first(self, first_name: str, second_name: str) -> bool:
        """Return whether the first pod must be ready before the second one is created."""
        first, second = _get_ordinal(first_name), _get_ordinal(second_name)
        is_ordered = self.spec.pod_management_policy != "Parallel"
        return is_ordered and first is not None and second is not None and first < second


def scale_max_unavailable(value: int | str, replicas: int) -> int:
    """Unlike a PDB, the workload controllers round a percentage of unavailable pods down."""
    count = value if isinstance(value, int) else scale_int_or_percent(value, 100) * replicas // 100
    return max(count, 0)


def _get_ordinal(pod_name: str) -> int | None:
    return parse_int(pod_name.rpartition("-")[2])


class DaemonSetStatus(Struct):
    """Observed counts of a DaemonSet."""

    desired_number_scheduled: int = 0
    number_ready: int = 0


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
    start_time: datetime | None = None
    conditions: tuple[TimedCondition, ...] = ()


class ExitCodesPattern(Struct):
    """API reference: batch/v1 PodFailurePolicyOnExitCodesRequirement."""

    operator: str = ""
    values: tuple[int, ...] = ()


class PodConditionPattern(Struct):
    """API reference: batch/v1 PodFailurePolicyOnPodConditionsPattern."""

    type: str = ""
    status: str = "True"


class PodFailureRule(Struct):
    """API reference: batch/v1 PodFailurePolicyRule."""

    action: str = ""
    on_exit_codes: ExitCodesPattern | None = None
    on_pod_conditions: tuple[PodConditionPattern, ...] = ()


class PodFailurePolicy(Struct):
    """API reference: batch/v1 PodFailurePolicy. The first matching rule applies."""

    rules: tuple[PodFailureRule, ...] = ()


class JobSpec(Struct):
    """A Job's desired counts, its pod template, and the failures that it tolerates."""

    parallelism: int | None = None
    completions: int | None = None
    template: PodTemplate | None = None
    active_deadline_seconds: int | None = None
    backoff_limit: int | None = None
    backoff_limit_per_index: int | None = None
    pod_failure_policy: PodFailurePolicy = PodFailurePolicy()


class Job(Object):
    """API reference: batch/v1 Job."""

    spec: JobSpec = JobSpec()
    status: JobStatus = JobStatus()

    @property
    def is_finished(self) -> bool:
        return any(c.type in {"Complete", "Failed"} and c.is_true for c in self.status.conditions)

    @property
    def desired_active(self) -> int:
        """The Job's parallelism, capped by its remaining completions."""
        desired, completions = self.spec.parallelism or 1, self.spec.completions
        return desired if completions is None else min(desired, completions - self.status.succeeded)


class JobTemplate(Struct):
    """API reference: batch/v1 JobTemplateSpec."""

    spec: JobSpec = JobSpec()


class CronJobSpec(Struct):
    """API reference: batch/v1 CronJobSpec."""

    job_template: JobTemplate = JobTemplate()
    suspend: bool = False


class CronJob(Object):
    """API reference: batch/v1 CronJob."""

    spec: CronJobSpec = CronJobSpec()


class ControllerRevision(Object):
    """API reference: apps/v1 ControllerRevision. A higher ``revision`` was used more recently."""

    revision: int = 0
