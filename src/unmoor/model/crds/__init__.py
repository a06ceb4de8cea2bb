"""Generation of the CustomResourceDefinitions.

``definitions`` and ``karpenter_v1`` build them from the parts in ``schema`` and
``validation_rules``.
"""
