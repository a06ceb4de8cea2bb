"""Decisions about a running command: its validation, and where its pods landed.

``held_nodes`` applies the table of holds to each node, and ``validation`` checks the remaining
command as a whole. ``surge_undo`` decides how to restore a pod whose drain was given up. After a
drain, ``placement_accuracy`` and ``scoring_evidence`` compare the pods' nodes with the prediction.
``terminating_nodes`` delays a drain whose pods could land on a node that is about to disappear.
``added_replacements`` plans further nodes for a rolling command that has lost its room, and
``partial_drains`` decides whether a partial drain may go on. ``replanning`` finds another plan for
a consolidation command that has become invalid.

``lifecycle/disruption`` acts on these decisions.
"""
