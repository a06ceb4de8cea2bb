"""Karpenter's NodePool, NodeClaim and NodeClass, and the hashes that detect drift.

The view holds the types of ``node_pool``, ``node_claim`` and ``node_class``, which have the fields
of Karpenter's v1. ``hash`` and ``drift_fields`` say which of them cause drift, and
``ignored_fields`` and ``unknown_values`` find what a newer Karpenter may have added.

v1alpha5 has the ``provisioner``, the ``machine`` and the ``node_template`` instead. The store
converts them with ``v1alpha5`` and ``v1alpha1`` as they arrive, so one set of controllers serves
both versions. ``api`` has what still differs:

- The version of a process, and so the kinds that it watches, is the view's ``identity.api``.
- An object's ``api`` decides the kind and the condition types that are written. Use ``object_ref``,
  ``view.claim_ref`` and ``lifecycle/conditions.py``, never a literal.
- Its ``terms`` give the pool's label, the hash annotations and the wording.
- Its ``origin`` is a Provisioner, a NodePool or a node group. That decides the default
  requirements, the protecting annotations and the ``PoolDefaults``.
"""
