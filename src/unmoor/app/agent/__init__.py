"""``unmoor agent``: options, process wiring and the configuration check.

The agent runs on every node in under 60 MiB, so it must not import the engine or the simulator.
"""
