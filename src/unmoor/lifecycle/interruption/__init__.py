"""Handling of interruption notices from the cloud provider.

``polling`` fetches the notices, and ``controller`` acts on each. While many are waiting, the
reconcile loop briefly holds back other work, so that no pod moves to a node with an unread warning.
"""
