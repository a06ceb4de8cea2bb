"""Immutable API types, and pure helpers on them: predicates, quantities, requirements, the View.

This package imports only msgspec and the standard library. It does no I/O and uses no clock or
randomness.
"""
