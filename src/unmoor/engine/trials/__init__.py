"""Seeded random trials that look for nodes to remove, on small arrays.

A *trial* takes a few nodes away and finds a place for each of their pods: in free room, in room
that it makes by moving smaller pods off a node that stays, or on a new node. The arrays know only
requests, prices, allowed nodes and how a workload's replicas are spread, so a trial is a suggestion
that the caller must verify with the whole engine.

- ``problem`` has the arrays, ``builder`` takes them from the bin packer, and ``values`` gives pods
  and free room a price.
- ``layout`` tracks where the pods are during a trial, and predicts kube-scheduler's choices.
- ``packing`` runs one trial, for which ``displacement`` makes room.
- ``search`` chooses the nodes of each trial, and joins those with the highest ``worth``.
- ``replacements`` runs trials for the nodes of a rollout, which go at any price.
"""
