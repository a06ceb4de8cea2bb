"""Names what decides where a replacement pod can run, but is missing from the simulation."""

from __future__ import annotations

from unmoor.engine.pods.replacement import predict_replacement
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View

SETTING = "unmoor.equivalentSchedulers"
SCHEDULER_REMEDY = (
    f"add the scheduler to {SETTING} if it accepts the same nodes as kube-scheduler; otherwise "
    f'give the pods a PDB, or annotate them with {names.DO_NOT_EVICT}: "true"'
)


def list_gaps(view: View, pod: Pod) -> list[str]:
    """Return a message for each such cause. A bare pod has no replacement, and so has none."""
    if pod.metadata.controller is None:
        return []
    return [*filter(None, (describe_other_scheduler(view, pod), describe_new_volumes(view, pod)))]


def describe_other_scheduler(view: View, pod: Pod) -> str:
    """Return a message if a scheduler that is not simulated places the replacement, or ""."""
    name = predict_replacement(view, pod).spec.scheduler_name
    if name in ("", names.DEFAULT_SCHEDULER, *view.settings.equivalent_schedulers):
        return ""
    return f"its scheduler {name} is not simulated, and may leave the replacement pod Pending"


def describe_new_volumes(view: View, pod: Pod) -> str:
    """Return a message if the replacement needs newly provisioned storage, or ""."""
    volumes = predict_replacement(view, pod).spec.volumes
    if not (ephemeral := [volume.name for volume in volumes if volume.ephemeral is not None]):
        return ""
    return (
        f"its ephemeral volume {', '.join(ephemeral)} is provisioned again, and free storage "
        "(CSIStorageCapacity) is not simulated"
    )
