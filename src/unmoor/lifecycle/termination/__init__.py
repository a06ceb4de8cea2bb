"""Node termination: finalizer, drain, eviction and volume detachment.

In standalone mode, deleting a Node or its NodeClaim starts ``controller``, which acts on the
``node_phase``. It drains the node, waits in ``volume_detach``, lists the pods once more with a live
read, terminates the instance and removes the finalizer.

``drain`` also serves commands beside Karpenter, ``unmoor drain`` and direct ``unmoor apply``, each
with its own ``drain_options``. It acts on the ``drain_phase``. ``pod_selection`` chooses the pods
of a step, ``eviction`` evicts them, and ``pod_deletions`` deletes those that cannot wait any
longer. ``events`` reports the progress and the blockers.

``pod_moves`` starts surges, which ``surge`` prepares. ``surge_undo`` restores a pod whose
drain has ended, and all three write through ``surge_patches``. ``policy/drain`` and
``policy/pod_moves`` have the rules.

Each step is derived from the node and its pods, so a crash only restarts the waits. An eviction
that it interrupts may stay in the PDB's ``disruptedPods`` for two minutes.
"""
