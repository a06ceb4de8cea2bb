"""When an aging node is due for replacement.

``expiry`` says that for one node. Beside Karpenter, ``expiry_schedule`` plans backwards from the
times at which Karpenter would delete the nodes, and ``conditions`` derives the conditions that
Karpenter does not set. ``upcoming_windows`` saves a pool's pace for the nodes that are due.

``policy/methods/expiration.py`` replaces the due nodes.
"""
