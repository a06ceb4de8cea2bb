"""Disruption, provisioning and shutdown decisions, with a verdict for each node.

Each package is named for its subject, and imports only from those below it.

| package | what it decides |
|---|---|
| ``soft_taints`` | which nodes new pods should avoid |
| ``commands`` | whether a running command may go on |
| ``methods`` | which nodes are due for repair, expiration, drift or emptiness, and in what order |
| ``replacement`` | which due nodes go together, and what is launched for them |
| ``consolidation`` | which nodes are removed to save money |
| ``rescheduling`` | where kube-scheduler will put the evicted pods |
| ``selection`` | which nodes are candidates, and which may share a command |
| ``holds`` | what keeps a node that a method would remove |
| ``cost`` | whether a saving is worth its evictions |
| ``context`` | the state of one pass, and its scheduling simulation |
| ``expiration`` | when an aging node is due |
| ``schedules`` | what budgets, windows and paces allow |
| ``drift`` | which nodes have drifted, and whether their rollout goes on or halts |
| ``jobs`` | which pods have work that an eviction would lose |
| ``pod_moves`` | whether a pod is evicted, surges or waits |
| ``drain`` | the order and the deadline of a drain, and what PDBs allow |
| ``health`` | which nodes, zones and pools are failing |
| ``shutdown`` | what happens in a reboot, and to the pods of a lost machine |
| ``provisioning`` | which pods need a node, and what a pool may launch |
| ``modes`` | whether unmoor may act at all, and what differs beside Karpenter |

All packages share the modules beside them, such as the ``types`` of commands and the table of
``backoffs``, whose rows read ``command_series``. Every decision comes with a ``verdict``. This
package does no I/O and reads no clock.
"""
