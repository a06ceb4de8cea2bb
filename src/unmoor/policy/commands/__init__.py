"""Decisions about a running command: its validation, and where its pods landed.

- ``held_nodes`` applies the table of holds to each node, ``validation`` checks the remaining
  command as a whole, and ``eviction_check`` checks each eviction.
- ``terminating_nodes`` delays a drain whose pods could land on a node that is about to disappear,
  and ``partial_drains`` decides whether a partial drain may go on.
- If a command has lost its room, ``added_replacements`` plans further nodes for a rollout, and
  ``replanning`` finds another plan for consolidation.
- After a drain, ``placement_accuracy`` and ``scoring_evidence`` compare the pods' nodes with the
  prediction.

``lifecycle/disruption`` acts on these decisions.
"""
