"""Where the pods of a node would go, and what may be launched for them.

``simulation`` prepares the cluster for the engine. ``buffer_placement`` and ``pending_claims`` add
pods that need room too, and ``unschedulable_pods`` leaves out those that may no longer keep a node.
``node_fit`` is a quick estimate that needs no simulation.
"""
