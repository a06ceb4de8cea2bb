"""A lower bound on cluster cost, from a linear program.

``problem`` turns a cluster state into the ``relaxation`` of bin packing, which ``lp`` solves.
"""
