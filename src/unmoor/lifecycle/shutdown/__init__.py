"""State machines for graceful and non-graceful node shutdown.

This file imports no submodule, so that the node agent loads only those that it needs.
"""
