"""Consolidation, which removes nodes or replaces them with cheaper ones.

A *removal* is a set of nodes with a place for each of their pods, and its *worth* is what it saves
less what its evictions cost (``policy/disruption/worth``). It is a *repack* if it has replacements
of chosen types, which may be several. ``search`` opens with an example in figures.

``method`` collects the candidates, as far as ``rollout_wait`` and ``long_rollouts`` allow, and runs
these stages:

1. ``settled`` skips a search that has just found nothing. It remembers only reasons against a
   removal, so a saving can be late, but no command rests on an old result. Proving that cached
   results still hold would take much code, and would not cover sets of nodes.
2. ``search`` tries the ``node_sets`` in the order of their ``bounds``, starting with the nodes that
   ``target`` and ``estimate`` would not keep. The size of a set is limited because old and new
   nodes are both paid for while it runs.
3. ``lookahead`` prefers a removal that leaves better room for later ones.
4. ``merges`` tries further sets, and lets more nodes share a replacement.
5. ``splitting`` divides a replacement if that keeps replicas apart.

Every stage judges a set with ``evaluation``, which places its pods with ``fit``, or plans a
``repack`` with ``repack_types`` and ``trimming``. An ordinary replacement is preferred to an equal
repack, because it leaves the cloud more zones and types. Empty nodes take no part in a repack,
because they have their own budget reason.

With ``unmoor.partialDrains``, ``trials`` takes the place of stages 2 and 3. It may evict a few pods
from a node that stays, which ``partial_drains`` verifies.

``validation`` repeats the evaluation while the command runs, and ``verdicts`` says why a node
stays. ``karpenter_rules`` has Karpenter's own search, for comparisons.
"""
