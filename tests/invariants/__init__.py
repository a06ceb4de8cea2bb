"""Checks of what happened in a simulated run.

Each invariant checks one of three outcomes, which ``outcomes`` assigns: no workload went down
needlessly, every limit held, and every wait ended. An invariant that repeats a condition of the
policy also repeats its faults, so those conditions are left to the policy's own tests.

``audit`` attributes each write to a process, and ``ground_truth``, ``change_log`` and
``command_history`` keep the server's true state and its history. ``safety`` checks every write
against them, and ``hold_causes`` every step. Once the faults have stopped, ``liveness``, ``holds``
and ``deadlines`` check that everything ends. ``judge`` names the row of the manual's table that
allows each eviction. The other modules each have the invariants of one feature.

The checks share no code with the decisions in ``policy``, and excuse only what a process could not
know yet. ``tally`` counts how often each was made and excused. ``nominations`` and
``spare_capacity`` use the engine's reference scheduler, so they would miss an error in its parsing
of pods.
"""
