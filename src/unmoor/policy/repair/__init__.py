"""Which unhealthy nodes are due for repair, and when a pool's repairs must stop.

``node_health`` applies a pool's repair rules to a node. ``pool_holds`` stops repairs that would not
help, as in an outage. ``policy/methods/repair.py`` replaces the due nodes.
"""
