"""The disruption controller, which proposes commands and runs them.

It has two reconcilers, so that a running command never waits for a search. ``search`` runs the
proposer, and ``controller`` the commands, of which ``due`` skips those that only wait. In both,
``isolation`` contains the errors of their other parts.

- ``proposer`` asks the methods for a command, as often as ``policy/methods/last_search.py`` says.
  ``record`` stores the command as a Disruption. ``observe_mode`` follows those that are never run.
- ``orchestration`` runs each stored command. ``phases`` works out its next step, ``replacements``
  launches its new nodes, and ``drivers`` marks and deletes the old ones as the mode requires. If a
  drain does not advance, ``stall_marking`` lets other commands start, or ``kept_nodes`` gives it
  up. ``partial_drain`` evicts the pods that make room on nodes that stay.
- Beside Karpenter, ``claims`` creates the replacement NodeClaims, with ``claim_offerings`` and
  ``claim_manifest``. ``launch_checks`` examines what Karpenter has launched, and ``capacity``
  recognizes the claims for which it found no capacity.

After a command, ``cleanup`` and ``replacement_cleanup`` remove what it has left, and ``recovery``
and ``rollout`` record whether its pods came back.

``alert_query``, ``status_checks`` and ``outage_record`` store the evidence that holds and repairs
need. ``ranking`` and ``soft_taint`` keep new pods away from leaving nodes, and ``running_work`` and
``waiting_admission`` from nodes that wait for their work.

Every step is derived from the Disruption and its nodes. After a crash, a command therefore makes
only the writes that are missing, and repeats the validation of its phase. If a user deletes the
Disruption, the command is rolled back like a cancelled one.
"""
