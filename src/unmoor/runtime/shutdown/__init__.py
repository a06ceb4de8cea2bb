"""The driver of a graceful node shutdown.

``driver`` executes the state machine's effects through ``ports``, and ``api_node`` implements the
ports for the node and its pods with the API server.
"""
