"""Recognizes the descheduler, which by default evicts the pods of nodes with NoSchedule taints."""

import re

from unmoor.model import kinds, names
from unmoor.model.config.karpenter_options import NAME_LABEL
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import CronJob, Deployment, Job

NAME = "descheduler"
LABELS = {NAME_LABEL: NAME}
RESOURCES: tuple[kinds.AnyResource, ...] = (
    kinds.DEPLOYMENTS,
    kinds.CRON_JOBS,
    kinds.JOBS,
    kinds.PODS,
)
EXCLUDED_TAINTS = (
    names.DISRUPTED,
    names.WAITING,
    names.MAKING_ROOM,
    names.SHUTTING_DOWN,
    names.TO_BE_DELETED,
    names.KARPENTER_DISRUPTED,
    names.UNSCHEDULABLE,
)
"""The NoSchedule taints that unmoor or its cordon puts on a node whose pods must keep running."""
_IMAGE = re.compile(r"(^|[/-])descheduler(-rhel\d+|-amd64|-arm64)?([:@][^/]*)?$")


def is_descheduler(obj: Deployment | CronJob | Job | Pod) -> bool:
    """Return whether the object has the usual name, label or image."""
    if NAME in {obj.name, obj.metadata.labels.get(NAME_LABEL)}:
        return True
    if isinstance(obj, Pod):
        containers = obj.spec.containers
    else:
        template = (obj.spec.job_template.spec if isinstance(obj, CronJob) else obj.spec).template
        containers = template.spec.containers if template else ()
    return any(NAME in c.image and _IMAGE.search(c.image) for c in containers)
