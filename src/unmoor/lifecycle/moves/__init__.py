"""The record that each moved pod leaves.

``records`` describes a move when its eviction or deletion is decided, with the ``causes`` of the
drain and its ``overrides``. The record travels with the effect, and ``runtime/reconcile/moves.py``
accepts it once the request has succeeded. It is then logged, published as ``events``, and stored in
the command's Disruption by ``storage``.
"""
