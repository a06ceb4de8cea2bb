"""The simulated components of a self-contained cluster, in start order.

Register a new controller here. The garbage collector is not listed: it keeps an ownership graph
instead of syncing keys, and the environment runs it separately. Instances and kubelets are passed
in, because their delays differ between environments.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from unmoor.model.kinds import Resource
from unmoor.sim.actors.actor import ControllerContext, SimController
from unmoor.sim.actors.attach_detach import AttachDetachController
from unmoor.sim.actors.attacher import AttacherDelays, CsiAttacher
from unmoor.sim.actors.budgets import PdbController
from unmoor.sim.actors.daemonsets import DaemonSetController
from unmoor.sim.actors.deployments import DeploymentController, ReplicaSetController
from unmoor.sim.actors.jobs import JobController
from unmoor.sim.actors.kubelet import HollowKubelets
from unmoor.sim.actors.machines import InstanceController
from unmoor.sim.actors.namespaces import NamespaceController
from unmoor.sim.actors.nodelife import NodeLifecycleController
from unmoor.sim.actors.pod_gc import PodGCController
from unmoor.sim.actors.scheduler import SimScheduler
from unmoor.sim.actors.statefulsets import StatefulSetController
from unmoor.sim.actors.volumes import VolumeProvisioner


def all_components(
    machines: InstanceController,
    kubelets: HollowKubelets,
    resources: Callable[[], Iterable[Resource[Any]]],
    attacher: AttacherDelays = AttacherDelays(),
) -> tuple[SimController, ...]:
    """Return every component; ``resources`` lists the kinds that the server serves."""
    return (machines, kubelets, *control_plane_controllers(machines.ctx, resources, attacher))


def control_plane_controllers(
    ctx: ControllerContext,
    resources: Callable[[], Iterable[Resource[Any]]],
    attacher: AttacherDelays = AttacherDelays(),
) -> tuple[SimController, ...]:
    """Return the control plane components other than the API server."""
    return (
        NodeLifecycleController(ctx),
        PodGCController(ctx),
        SimScheduler(ctx),
        DeploymentController(ctx),
        ReplicaSetController(ctx),
        StatefulSetController(ctx),
        DaemonSetController(ctx),
        JobController(ctx),
        PdbController(ctx),
        NamespaceController(ctx, resources),
        VolumeProvisioner(ctx),
        AttachDetachController(ctx),
        CsiAttacher(ctx, attacher),
    )
