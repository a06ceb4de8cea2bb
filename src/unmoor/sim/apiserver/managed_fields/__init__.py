"""Field ownership for server-side apply.

``merge`` applies a configuration by its ``schema``, and ``managers`` records who owns which
``field_paths``.
"""
