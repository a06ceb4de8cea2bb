"""Builds the cluster state from a view, incrementally.

``builder`` combines a ``state_node`` for each node with the ``templates`` of the pools.
``change_tracker`` and ``node_cache`` limit that work to what has changed. ``daemon_overhead``,
``new_node_overhead`` and ``per_node_pods`` reserve room for the pods that every node gets.
"""
