"""The rules of a drain: which pod goes next, and what may delay or force that.

| subject | modules |
|---|---|
| the order of the pods, and the deadline | ``drain`` |
| what sets a deadline | ``forced_drain``, ``lifetime``, ``max_wait``, ``reclaim`` |
| the deadline of a rollout | ``rollout_deadline``, ``pdb_bypass`` |
| which drains may wait for ``policy.pod_moves`` | ``voluntary_drain`` |
| annotations that protect a pod or a node | ``do_not_disrupt``, ``pod_protection`` |
| PDBs that block a drain | ``pdb_advice``, ``pdb_deadlock``, ``unready_pods`` |
| instances that do not terminate | ``stuck_instances`` |
"""
