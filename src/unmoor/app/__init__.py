"""Entry points: the command line, wiring of ports to the controller, probes and metrics.

``cli`` parses each command, and calls the module or package here that does its I/O. ``operator``
and ``agent`` are the two processes that keep running, and ``connect`` opens the connection to a
cluster.

This package may import every other except ``sim``. Decision logic belongs in ``policy`` and
``drain``.
"""
