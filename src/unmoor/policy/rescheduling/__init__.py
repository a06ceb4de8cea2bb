"""Predicts where evicted pods are scheduled, and orders the evictions so that they fit.

Bin packing only shows that a placement exists. kube-scheduler spreads pods and binds one at a time,
so a small pod may take the room of a large one, or the only node that suits another.

``eviction_order`` therefore evicts large and constrained pods first, with the index in
``remaining_pods``. The order alone does not prevent unplanned nodes, and neither does a simulation
with the scheduler's scores alone. Evicting pod by pod would be too slow.

``prediction`` is the entry point for the checks before a drain:

- ``making_room`` first moves the pods of partly drained nodes.
- ``drain_simulation`` places the pods by their scores, and improves the order.
- ``unschedulable_check`` and ``device_contention`` find the pods that would still stay Pending.
- ``deadlock_check`` finds a drain that could not finish. It runs even without
  ``unmoor.simulateDrains``, and is the only check that is repeated before the nodes are deleted.

If a check fails, consolidation keeps the nodes, while a rolling replacement tries
``extra_node_claims``. Deletions of single nodes are checked too, or they would remove that extra
node again.

A wrong prediction costs a slower drain, a spare node or a saving. Above 100 nodes, a pod that a new
node could take does not keep its node, and provisioning launches that node after the eviction.
"""
