"""Decides and carries out a drain, so that it is as gentle as each workload's rolling update.

Every drain uses this package: those of unmoor's commands, ``unmoor drain``, and the drains of other
clients under the eviction webhook. It does no I/O, and does not import ``policy``.
``policy/drains.py`` passes in what it needs from drift, repair and deadlines.

Read these files in order:

1. ``table.py`` says what happens to a pod.
2. ``facts/pod_facts.py`` defines each fact that the table reads.
3. ``context.py`` has the values that a drainer supplies.
4. ``facts/floor_check.py`` compares a workload's available pods with its floor.
5. ``pod_moves.py`` carries out the rulings in one step of a drain.
6. ``webhook/answer.py`` applies them to the eviction of another client.

| folder | subject |
|---|---|
| ``facts`` | floors, availability, successors and patience |
| ``workloads`` | what a pod belongs to, and whether its workload is healthy |
| ``pdbs`` | what PDBs allow, and when a drain bypasses them |
| ``surges`` | how a successor starts first, and how that is undone |
| ``evictions`` | the order of the pods, and the requests that remove them |
| ``deadlines`` | when a drain must end |
| ``clients`` | who is draining a node, and for how long it has waited |
| ``webhook`` | the answers to other clients, and what follows from them |
| ``messages`` | what users read about a ruling |
| ``durations`` | how long a drain takes |
| ``recovery`` | whether the moved pods have come back |

Callers ask ``decision`` for a ``pod_move``. ``pods`` says which pods a drain evicts at all.
"""
