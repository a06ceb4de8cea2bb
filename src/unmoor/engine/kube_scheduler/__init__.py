"""A model of kube-scheduler's filter and score cycle.

``schedule_one`` selects a node for one pod with ``filter`` and ``score``. Both read ``cache``,
whose indexes are ``node_sets``, ``node_columns`` and ``pod_counts``. The prediction of a drain and
the simulated scheduler run the whole cycle, while the bin packer uses only the scores.

docs/contribute/engine.md lists what the engine does not model, and where it is stricter.

kube-scheduler defines feasibility, because a simulation that disagrees with it strands pods or
keeps removable nodes. That rules out a copy of Karpenter's simulation. Running kube-scheduler
itself would handle only one pod, and only existing nodes.
"""
