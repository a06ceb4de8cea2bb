"""How a command launches and removes nodes beside Karpenter.

``claims`` builds the replacement NodeClaims that Karpenter launches, and adapts them to its
provider. ``capacity`` recognizes those for which it found no capacity.

``drain`` then evicts the pods of the old nodes, and deletes their NodeClaims last. If a pod must be
deleted by force, ``deadline`` leaves that to Karpenter.

``pools`` and ``prices`` only warn on the NodePools. ``lifecycle/disruption/drivers.py`` connects
the orchestrator with this package, and ``policy/beside`` has the rules.
"""
