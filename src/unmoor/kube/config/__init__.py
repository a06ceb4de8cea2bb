"""Loading of kubeconfig files and in-cluster configuration.

``loader`` chooses the source, and ``kubeconfig`` merges the files and resolves a context.
``cluster`` and ``auth_info`` parse its two entries with ``entry``.
"""
