"""Node termination: finalizer, drain, eviction and volume detachment.

In standalone mode, deleting a Node or its NodeClaim starts ``controller``. It drains the node,
waits in ``volume_detach``, lists the pods once more with a live read, terminates the instance and
removes the finalizer.

``drain`` also serves commands beside Karpenter, ``unmoor drain`` and direct ``unmoor apply``. It
selects the pods whose turn has come, ``pod_moves`` holds back those that a workload cannot
spare, and ``eviction`` evicts the rest. ``events`` reports the progress and the blockers.

``pod_moves`` also starts surges, which ``surge`` prepares. ``surge_undo`` restores a pod whose
drain has ended, and all three write through ``surge_patches``. ``policy/drain`` and
``policy/pod_moves`` have the rules.

Each step is derived from the node and its pods, so a crash only restarts the waits. An eviction
that it interrupts may stay in the PDB's ``disruptedPods`` for two minutes.
"""
