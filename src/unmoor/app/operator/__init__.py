"""The controller process of ``unmoor run``.

``process`` wires it up, after ``initial_settings``, ``permissions`` and ``beside`` have checked the
cluster. ``probes`` and ``readiness`` report on it, and ``live_prices`` and ``prometheus`` read its
other sources.
"""
