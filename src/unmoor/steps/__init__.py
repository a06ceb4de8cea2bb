"""What a decision returns: a ``step``, with its ``effects`` and each ``verdict``.

These are plain data, which ``runtime`` carries out. ``event_dedupe`` drops repeated events.
"""
