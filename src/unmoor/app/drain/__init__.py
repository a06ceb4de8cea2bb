"""``unmoor drain``: drains nodes and reports progress.

``session`` takes the nodes of its ``options`` in turn, once ``room`` has shown that their pods fit
elsewhere. For each, ``runner`` runs the controller's drain, with ``surges`` before and after it,
and prints its ``progress``. ``history`` stores it afterwards. With ``--exec``, ``maintenance`` also
runs the ``node_command`` and gives the node back. ``dry_run`` only shows a drain. The other
modules warn of what the evictions would cost.
"""
