"""Soft (PreferNoSchedule) taints on leaving nodes, and the optional ranking of all nodes.

kube-scheduler sends new pods to the emptiest nodes, which are the next to go. ``ranks`` therefore
gives a node no taint, ``unmoor.dev/less-preferred``, or that and ``unmoor.dev/going-soon``.
``lifting`` finds the taints that must go for a while, because Karpenter takes them for hard ones.
``lifecycle/disruption/soft_taint.py`` writes the result.

The prediction of a drain scores these taints, but bin packing ignores them. Otherwise they would
launch nodes, as NoSchedule taints would. A webhook could steer pods too, but would be in the path
of every pod's creation.

A soft taint outweighs the scheduler's other scores, so by default only leaving nodes get one. The
ranking makes no exceptions for the preferences of pods, because those would miss every workload
that has no pod yet.

In standalone mode, the ranking lets several waves of consolidation run at once. Beside Karpenter it
does not, because the taints may be lifted at any time.
"""
