"""Selects the nodes and the replacements of a command, among the nodes that nothing holds.

``eligibility`` finds the candidates, and ``batches`` those that may go together. ``backoff`` delays
a command that has failed before, ``availability`` keeps replicas apart, and ``causes`` names the
pod that keeps a node. ``open_nodes`` finds the nodes that soft taints must leave open to new pods.
"""
