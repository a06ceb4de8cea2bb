"""Names what decides where a replacement pod can run, but is missing from the simulation.

Another scheduler may refuse any node, so its pods keep their nodes. Storage capacity limits only
some CSI drivers, so a new volume is just a risk in plans.
"""

from __future__ import annotations

from unmoor.engine.pods.replacement import predict_replacement, predict_scheduler
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View

SETTING = "unmoor.equivalentSchedulers"
ANY_SCHEDULER = "*"
SCHEDULER_REMEDY = f"add the scheduler to {SETTING} if it accepts the same nodes as kube-scheduler"


def list_gaps(view: View, pod: Pod) -> list[str]:
    """Return a message for each such cause. A bare pod has no replacement, and so has none."""
    if pod.metadata.controller is None:
        return []
    return [*filter(None, (describe_other_scheduler(view, pod), describe_new_volumes(view, pod)))]


def describe_other_scheduler(view: View, pod: Pod) -> str:
    """Return a message if a scheduler that is not simulated places the replacement, or "".

    A bare pod has no replacement.
    """
    name, accepted = predict_scheduler(view, pod), view.settings.equivalent_schedulers
    is_default = name in ("", names.DEFAULT_SCHEDULER)
    if is_default or name in accepted or ANY_SCHEDULER in accepted or not pod.metadata.controller:
        return ""
    return f'pod {"/".join(pod.key)} has spec.schedulerName "{name}", which is not simulated'


def describe_new_volumes(view: View, pod: Pod) -> str:
    """Return a message if the replacement needs newly provisioned storage, or ""."""
    volumes = predict_replacement(view, pod).spec.volumes
    if not (ephemeral := [volume.name for volume in volumes if volume.ephemeral is not None]):
        return ""
    return (
        f"its ephemeral volume {', '.join(ephemeral)} is provisioned again, and free storage "
        "(CSIStorageCapacity) is not simulated"
    )
