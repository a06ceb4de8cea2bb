"""``unmoor uninstall``: removes what a stopped controller would leave stranded.

``findings`` decides on each object, and ``runner`` reads the cluster and sends the patches.
"""
