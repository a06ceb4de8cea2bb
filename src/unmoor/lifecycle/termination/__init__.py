"""Node termination: finalizer, drain, eviction and volume detachment.

In standalone mode, deleting a Node or its NodeClaim starts ``controller``, which acts on the
``node_phase``. It drains the node, waits in ``volume_detach``, lists the pods once more with a live
read, terminates the instance and removes the finalizer.

``drain`` also serves commands beside Karpenter, ``unmoor drain`` and direct ``unmoor apply``, each
with its own ``drain_options``. It acts on the ``drain_phase``. ``pod_selection`` asks the table of
``unmoor.drain`` about the pods of a step, and gives it what ``held_pods`` and ``repair_deletions``
have found. That package also builds the evictions and the surges.

Each step is derived from the node and its pods, so a crash only restarts the waits. An eviction
that it interrupts may stay in the PDB's ``disruptedPods`` for two minutes.
"""
