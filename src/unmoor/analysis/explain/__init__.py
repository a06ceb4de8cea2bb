"""Computes the explanations of ``unmoor explain``.

``node``, ``node_claim``, ``node_pool``, ``pod``, ``workload`` and ``shutdown`` each explain one
subject, with the causes that ``analysis.diagnosis`` finds.

The other modules each add one part, such as the ``placement`` of the pods, the ``remedies``, or the
``calendar`` of windows.

The ``outcome`` of a node is ``removable``, ``waiting``, ``stays``, ``stays-alone``, ``leaving`` or
``unmanaged``. A node that stays alone may still go together with others. That of a pod is
``movable``, ``blocking``, ``released``, ``ignored``, ``placeable``, ``unplaceable``,
``not-provisioned``, ``stuck`` or ``orphaned``.

A pod is ``released`` by a surge, ``stuck`` on a node that is down, and ``orphaned`` if its node is
not in the input. From ``pod_events``, it is ``moved``, ``gone``, ``blocking`` or ``unknown``.
A workload is ``blocking``, ``moved`` or ``unknown``.

A NodeClaim has the outcome of its node or ``no-node``, a pool is ``active`` or
``restricted``, and a Disruption has its phase. A shutdown is ``graceful``, ``at-risk``,
``inactive`` or ``unknown``, unless the node is already ``shutting-down``, ``lost``, ``not-ready``,
``out-of-service`` or ``ready-but-out-of-service``.
"""
