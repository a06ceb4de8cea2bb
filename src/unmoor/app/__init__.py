"""Entry points: the command line, wiring of ports to the controller, probes and metrics.

This package may import every other. Decision logic belongs in ``policy``.
"""
