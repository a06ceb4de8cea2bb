"""Disruption, provisioning and shutdown decisions, with a verdict for each node.

A subject such as ``drift``, ``repair`` or ``schedules`` has its own rules. ``holds`` turns them
into reasons to keep a node, ``methods`` proposes a command for the other nodes, and ``commands``
checks it while it runs. A package imports only from those in the rows below its own.

| package | what it decides |
|---|---|
| ``forecast`` | when a rollout ends, and which workloads keep its nodes until when |
| ``soft_taints`` | which nodes new pods should avoid |
| ``commands`` | whether a running command may go on |
| ``methods`` | which command comes next: repair, expiration, drift or emptiness |
| ``replacement`` | the waves of a rollout, and what is launched for them |
| ``consolidation`` | which nodes are removed to save money |
| ``rescheduling`` | where kube-scheduler will put the evicted pods |
| ``selection`` | which nodes are candidates, and which may share a command |
| ``holds`` | what keeps a node, such as a spent budget or a circuit breaker |
| ``cost`` | whether a saving is worth its evictions, and stays within the pool's limits |
| ``context`` | the state of one pass, and its scheduling simulation |
| ``expiration`` | when an aging node is due |
| ``schedules`` | when windows and paces let nodes go |
| ``budgets`` | how many nodes of a pool may go at once |
| ``drains`` | which values of the other features a drain gets |
| ``drift`` | which nodes have drifted, and the canary, waves and halts of their rollout |
| ``jobs`` | which pods have work that an eviction would lose |
| ``repair`` | which unhealthy nodes are due, and when repairs must stop |
| ``health`` | which zones and pools are failing, and whether an alert fires |
| ``shutdown`` | what happens in a reboot, and to the pods of a lost machine |
| ``provisioning`` | which pods need a node, and what a pool may launch |
| ``modes`` | whether unmoor only observes, and whether it may act beside Karpenter |

All packages share the modules beside them, such as the ``types`` of commands, the table of
``backoffs``, and ``max_wait``, which ends every wait. What happens to each pod is decided in
``unmoor.drain``. This package does no I/O and reads no clock.
"""
