"""Shared setup for the node kubelet tests."""

from tests.support.sim.cluster import TYPES_BY_NAME, Cluster
from unmoor.sim.node.kubelet import HollowKubelets, KubeletDelays

FIXED = KubeletDelays(boot_s=(30, 30), ready_s=(10, 10), start_s=(3, 3), stop_s=(2, 2))


def kubelets(cluster: Cluster, delays: KubeletDelays = FIXED) -> HollowKubelets:
    return HollowKubelets(cluster.ctx, TYPES_BY_NAME, delays)
