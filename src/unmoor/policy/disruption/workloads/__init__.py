"""What the pods of a node would lose in an eviction.

These modules supply the facts for the table of holds and for the drains:

- ``do_not_disrupt`` reads the annotations that protect a pod or a node.
- ``running_work`` finds work that would be lost, with ``job_failure`` and ``pod_progress``.
  ``waiting_taint`` finds the pods that a node must admit while it waits for that work.
- ``held_drains`` applies the decisions of ``policy.pod_moves`` to the nodes of a command.
- ``pdb_deadlock`` finds drains that a PDB would never let finish, and ``unready_pods`` the PDBs
  that a repair may pass.
- ``unsimulated`` finds the pods whose place the simulation cannot predict.

``schedules/max_wait.py`` ends the waits that the user did not ask for. The guide for users is
docs/disruption/workloads.md.
"""
