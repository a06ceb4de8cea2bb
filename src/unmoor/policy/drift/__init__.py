"""Which nodes have drifted, and whether their rollout goes on or halts.

``unready`` finds what is down on a command's new nodes, ``clearing`` whether the template is the
cause, and ``rollout_health`` judges the command. From these results, ``rollout`` derives the pool's
stage, such as its canary or a halt. ``order`` and ``shared_halt`` relate the rollouts of several
pools. ``policy/methods/drift.py`` replaces the nodes.

Beside Karpenter, its Drifted condition says which nodes have drifted. In standalone mode,
``detection`` compares a NodeClaim with its pool's requirements and its node class's selectors, and
``static`` compares the fields that have a hash. Unlike in Karpenter, a node does not drift there
because its instance type is no longer offered.
"""
