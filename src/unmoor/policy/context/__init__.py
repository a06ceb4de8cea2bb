"""The state of one disruption pass, and the simulation of where a node's pods would go.

A pass has one ``context``, with a ``candidate_cache``, a budget of ``work`` and the cluster's
``bill``. ``concurrency`` decides what may start while other commands run.

``simulation`` prepares the cluster for the engine. ``buffer_placement`` and ``pending_claims`` add
pods that need room too, and ``unschedulable_pods`` leaves out those that may no longer keep a node.
``unsimulated`` finds the pods whose node the simulation cannot predict, and ``node_fit`` is a quick
estimate that needs no simulation.
"""
