"""The controller process of ``unmoor run``.

``process`` wires it up, after ``initial_settings``, ``permissions`` and ``beside_startup`` have
checked the cluster. ``probes`` and ``readiness`` report on it, and ``beside``, ``live_prices`` and
``prometheus`` read its other sources.
"""
