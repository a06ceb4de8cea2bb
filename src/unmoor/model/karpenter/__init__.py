"""Karpenter objects: Provisioner, Machine, node template and static hashes."""
