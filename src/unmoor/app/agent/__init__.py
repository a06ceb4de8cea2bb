"""``unmoor agent``: its options, its process, and the check of its configuration.

Must not: import the engine or the simulator. It runs on every node, in under 60 MiB.
"""
