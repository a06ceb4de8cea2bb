"""The cluster simulator.

It has an embedded API server with an HTTP front end, simulated controllers, kubelets and cloud
instances, and fault injection. The production control loop runs against it, either
in virtual time, which skips every wait, or at a multiple of real time. Only servers are simulated,
never unmoor's own clients, so production code behaves as it does in a real cluster.

The demo, replays, the sandbox and their commands are here too. No product code imports them.

``environment`` assembles a cluster from the ``components``: ``apiserver``, ``controllers``,
``node`` and optionally ``karpenter``. Its objects come from ``manifests``, ``clusters`` or
``traces``. ``demo``, ``replay`` and ``sandbox`` each run such a cluster.
"""
