"""Settings and their parsers.

``settings`` and ``timing`` declare each key with one of the ``parsers``, and ``aliases`` has their
other names. ``karpenter_options`` supplies the values that follow Karpenter, and
``commitments_file`` parses the ``commitments``.
"""
