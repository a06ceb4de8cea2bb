"""Drift detection in standalone mode. Beside Karpenter, its Drifted condition is used instead.

``detection`` compares a NodeClaim with its pool's requirements and its node class's selectors, and
asks ``static`` for the fields that are compared by their hash. ``policy/methods/drift.py`` replaces
the drifted nodes.

Unlike in Karpenter, a node does not drift because its instance type is no longer offered.
"""
