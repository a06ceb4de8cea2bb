"""``unmoor sim up`` and ``unmoor sim nodes``.

``cluster`` serves a whole simulated cluster and writes its ``kubeconfig``. ``karpenter_dump``
prepares a dump for it. ``hollow_nodes`` adds simulated nodes to any cluster.
"""
