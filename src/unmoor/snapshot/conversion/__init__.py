"""Converts Karpenter v1 objects and node groups for a report.

``karpenter_v1`` or ``node_groups`` prepares the pools, ``node_classes`` derives what their new
nodes have, and ``adoption`` marks their nodes as managed.
"""
