"""Swarm runs for graceful and non-graceful node shutdown.

They must not change the scenario of any seed in the main swarm.
"""
