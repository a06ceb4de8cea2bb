"""Consolidation, which removes nodes or replaces them with cheaper ones.

A *removal* is a set of nodes with a place for each of their pods, and its *worth* is what it saves
less what its evictions cost (``policy/disruption/worth``). It is a *repack* if it has partial
drains, or one or more replacements of chosen types.

``method`` collects the candidates, as far as ``rollout_wait`` and ``long_rollouts`` allow, and runs
these stages:

1. ``settled`` skips a search that has just found nothing. It remembers only reasons against a
   removal, so a saving can be late, but no command rests on an old result. Proving that cached
   results still hold would take much code, and would not cover sets of nodes.
2. The empty nodes go first, since they have their own budget reason.
3. ``trials`` is the search for NodePools. It may plan a ``repack`` with ``repack_types``, and evict
   a few pods from nodes that stay, which ``partial_drains`` verifies. In a ranked pool, it begins
   with the nodes that ``target`` and ``estimate`` would not keep. In a small cluster, ``lookahead``
   may prefer a removal that leaves better room.
4. Trials are random, and cannot describe every pod. So ``search`` tries each node alone, and
   ``merges`` tries the set that Karpenter would. Nodes with a fixed order, such as a Provisioner's,
   are tried in ``node_sets`` as far as the ``bounds`` allow, and then in trials if they may repack.
5. ``splitting`` divides a replacement if that keeps replicas apart.

``evaluation`` judges a deletion or a single replacement, and places its pods with ``fit``.
``drifted_targets`` rejects a removal that would undo a held rollout. ``validation`` repeats the
evaluation while the command runs, and ``verdicts`` says why a node stays.
``karpenter_rules`` has Karpenter's own search, for comparisons.
"""
