"""Immutable API types, and pure helpers on them.

- ``core`` has the objects of Kubernetes, ``karpenter`` those of Karpenter, and ``disruption``
  unmoor's own. ``kinds`` registers them all, and ``crds`` generates their definitions.
- ``state`` has the view, in which every decision finds these objects, and ``moment`` the time.
- ``memo`` keeps what is derived from the view until its objects change.
- ``checkpoints`` lets the runtime pause a long pass.
- ``config`` has the settings, and ``cloudprovider`` the instance types and prices.
- ``names`` and ``keys`` list the labels, annotations and taints.
- ``quantity``, ``resources``, ``requirement`` and ``duration`` do the arithmetic.

It imports no other package of unmoor, does no I/O, and uses no clock or randomness.
"""
