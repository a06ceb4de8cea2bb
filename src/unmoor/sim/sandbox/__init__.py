"""``unmoor sim up`` and ``unmoor sim nodes``.

``cluster`` serves a whole simulated cluster and writes its ``kubeconfig``. ``karpenter_dump`` and
``recorded_cloud`` prepare a dump for it. ``hollow_nodes`` adds simulated nodes to any cluster.
"""
