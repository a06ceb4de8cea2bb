"""The disruption methods, except for consolidation, which has a package of its own.

``registry`` tries them in priority order. ``repair``, ``expiration``, ``drift`` and ``emptiness``
each say which nodes they would remove. ``unused_nodes`` finds those that go before drift.

The first three build their commands with ``rolling_replacement``. ``domain_order``, ``wave_order``,
``wave_queues`` and ``gangs`` choose the nodes that go together. ``rollout_repack``,
``single_replicas``, ``sizing``, ``static_replacement`` and ``unknown_types`` choose the
replacements. For the nodes that cannot go yet, ``waiting`` keeps new pods away, and ``deadlines``
starts the limited wait.

``timers`` says when a pass may next have another result. ``karpenter_replacement`` has Karpenter's
own rule, for comparisons.
"""
