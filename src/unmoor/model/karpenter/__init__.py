"""Karpenter's Provisioner, Machine and node template, and the hashes that detect drift."""
