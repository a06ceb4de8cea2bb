"""Karpenter's NodePool, NodeClaim and NodeClass, and the hashes that detect drift."""
