"""Graceful and non-graceful node shutdown.

No submodule is imported here, so that the node agent loads only what it needs.
"""
