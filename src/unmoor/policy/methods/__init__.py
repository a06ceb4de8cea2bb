"""The disruption methods, except for consolidation, which has a package of its own.

``registry`` tries them in priority order. ``repair``, ``expiration``, ``drift`` and ``emptiness``
each say which nodes they would remove, and the first three build their commands with
``policy.replacement``. ``unused_nodes`` finds the empty nodes that go before drift.

For the nodes that cannot go yet, ``waiting`` keeps new pods away, and ``deadlines`` starts the
limited wait. ``timers`` says when a pass may next have another result, and ``last_search``
decides whether consolidation searches in a pass.
"""
