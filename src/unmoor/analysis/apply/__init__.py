"""The decisions of ``unmoor apply``, which ``app/apply`` carries out.

``next_action`` decides the next step for a command of a saved plan. It asks ``preconditions``
whether the command is still valid, and ``direct_mode`` how to drain without a controller.
``direct_partial_drain`` decides on the evictions that make room before such a drain.

Nothing is stored locally, so the whole cluster is read again before each command. A refusal that
budgets or timers may soon lift is waited out for 90 s, and so are the plan's own waits in full.
"""
