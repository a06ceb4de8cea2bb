"""Kubernetes objects, with only the fields that unmoor reads.

Each module has one kind or a few related ones, with their predicates. All build on ``meta``.
"""
