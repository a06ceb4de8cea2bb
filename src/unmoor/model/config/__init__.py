"""Settings and their parsers.

``settings`` and ``timing`` declare each key with one of the ``parsers``, and ``old_keys`` has their
former names. ``karpenter_options`` supplies the values that follow Karpenter, and
``commitments_file`` parses the ``commitments``. ``scopes`` says which modes read a key.
"""
