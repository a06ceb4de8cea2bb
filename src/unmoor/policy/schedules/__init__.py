"""Windows, paces and topology domains: when nodes may go.

``windows``, ``pod_windows``, ``pace`` and ``domains`` each evaluate one control, and
``annotation_errors`` reports invalid ones. ``allowed_times`` combines the windows with scheduled
budgets, and ``drain_timing`` applies the controls to a running drain.

The other modules estimate times. ``durations`` says how long a node's replacement takes, and
``workload_queues`` how long a workload needs. ``rounds`` and ``round_assignment`` group the nodes
that can be replaced at the same time.
"""
