"""Consolidation, which removes nodes or replaces them with cheaper ones.

A *removal* is a set of nodes with a place for each of their pods, and its *worth* is what it saves
less what its evictions cost (``policy/cost``). It is a *repack* if it has partial
drains, or one or more replacements of chosen types.

``method`` collects the candidates, as far as ``rollout_wait`` and ``long_rollouts`` allow, and runs
one search, which has three parts:

1. A source only makes a ``suggestion``. ``trials`` suggests the waves of NodePools, and in a
   ranked pool begins with the nodes that ``target`` and ``estimate`` would not keep. ``node_sets``
   suggests empty nodes, single nodes and a Provisioner's order, and ``merges`` the set that
   Karpenter would take. In a small cluster, ``lookahead`` suggests removals that leave better room
   than the winner.
2. The queue in ``search`` ranks the suggestions, with ``bounds`` for those not yet verified.
3. ``evaluation.verify`` verifies them. It places the pods with ``fit``, and applies the rules in
   ``repack``, ``repack_types`` and ``partial_drains``.

``kept_nodes`` remembers why each node stays, so that a later search can try only those that have
changed. ``trial_history`` likewise spares the trials what recent searches have done. ``splitting``
divides the winner's replacement if that keeps replicas apart.

``drifted_targets`` rejects a removal that would undo a held rollout. ``validation`` repeats the
verification while the command runs, and ``verdicts`` says why a node stays.
``karpenter_rules`` has Karpenter's own search, for comparisons.
"""
