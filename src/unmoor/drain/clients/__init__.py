"""Recognizes who is draining a node, and remembers for how long each workload has waited.

``drainers`` reads the signs on a node. ``waits`` is the format of its record, ``client_waits``
updates that after each attempt to evict a pod, and ``stored_waits`` writes it.
"""
