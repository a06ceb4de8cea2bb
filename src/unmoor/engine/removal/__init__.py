"""Simulation of node removal, with its caches."""
