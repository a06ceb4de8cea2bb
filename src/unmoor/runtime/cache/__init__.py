"""Informers and the object store.

An ``informer`` for each kind feeds the ``store``, which is the live view. ``decode_errors``
identifies unreadable objects, and ``device_tracker`` and ``device_matches`` keep the counts of
devices current.
"""
