"""Read-only reports about a cluster: plans, explanations, checks and history.

``plan``, ``apply``, ``explain``, ``check``, ``status`` and ``rollout`` each compute the result of
one command, which ``reports`` renders. They run the controller's own rules, and share
``diagnosis``, ``policy.forecast`` and ``mistakes``, so that they agree with it and with each other.

``maintenance`` decides the steps of ``unmoor drain --exec``, and ``room`` checks whether the pods
of drained nodes fit elsewhere. ``impact`` predicts what drains do to each workload.

``history``, ``pool_history`` and ``move_history`` compute ``unmoor history``.
``usage_report`` computes ``unmoor report``. Its verdicts come from ``usage_comparison``, which uses
``usage_prices`` and ``usage_statistics``.
"""
