"""Scheduling requirements of a pod.

``pod_info`` collects them from ``requests``, ``affinity_terms``, ``volumes`` and
``exclusive_resources``. For a pod that would be evicted, ``replacement`` first predicts its
successor, and ``local_volumes`` finds the data that cannot follow it.
"""
