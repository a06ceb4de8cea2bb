"""How a command removes nodes beside Karpenter.

``drain`` evicts the pods of the old nodes, and deletes their NodeClaims last. If a pod must be
deleted by force, ``deadline`` leaves that to Karpenter. ``pools`` and ``prices`` only warn on the
NodePools.

``lifecycle/disruption/claims.py`` builds the replacements, and ``policy/modes`` has the rules.
"""
