"""The simulated components of a self-contained cluster, in start order.

Register a new controller here. The garbage collector is not listed: it keeps an ownership graph
instead of syncing keys, and the environment runs it separately. Instances and kubelets are passed
in, because their delays differ between environments.
"""

from collections.abc import Callable, Iterable
from typing import Any

from unmoor.model.kinds import Resource
from unmoor.sim.controller import ControllerContext, SimController
from unmoor.sim.controllers.attach_detach import AttachDetachController
from unmoor.sim.controllers.csi_attacher import AttacherDelays, CsiAttacher
from unmoor.sim.controllers.daemonset import DaemonSetController
from unmoor.sim.controllers.deployment import DeploymentController, ReplicaSetController
from unmoor.sim.controllers.job import JobController
from unmoor.sim.controllers.namespace import NamespaceController
from unmoor.sim.controllers.node_lifecycle import NodeLifecycleController
from unmoor.sim.controllers.pdb import PdbController
from unmoor.sim.controllers.pod_gc import PodGCController
from unmoor.sim.controllers.scheduler import SimScheduler
from unmoor.sim.controllers.statefulset import StatefulSetController
from unmoor.sim.controllers.volume_provisioner import VolumeProvisioner
from unmoor.sim.node.instances import InstanceController
from unmoor.sim.node.kubelet import HollowKubelets


def all_components(
    node_claims: InstanceController,
    kubelets: HollowKubelets,
    resources: Callable[[], Iterable[Resource[Any]]],
    attacher: AttacherDelays = AttacherDelays(),
) -> tuple[SimController, ...]:
    """Return every component; ``resources`` lists the kinds that the server serves."""
    return (node_claims, kubelets, *control_plane_controllers(node_claims.ctx, resources, attacher))


def control_plane_controllers(
    ctx: ControllerContext,
    resources: Callable[[], Iterable[Resource[Any]]],
    attacher: AttacherDelays = AttacherDelays(),
) -> tuple[SimController, ...]:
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
