"""Simulation of node removal, with its caches.

``simulator`` answers the queries, and undoes each one instead of copying the state.
``single_nodes`` rules out unremovable nodes before any simulation, and ``refusals`` explains why a
pod fits nowhere.
"""
