"""Disruption, provisioning and shutdown decisions, with a verdict for each node.

This package does no I/O and reads no clock.
"""
