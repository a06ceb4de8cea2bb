"""What users wrote for unmoor that does not take effect. Both plan and check report it.

``objects`` searches the cluster, with ``values`` for annotations and ``config_maps`` for settings.
``unread`` finds what is correct, but is not read in this mode, release or pool.
"""
