"""Graceful and non-graceful node shutdown.

For a graceful one, ``config`` parses the periods, ``schedule`` orders the pods, and ``status`` has
the kubelet's patches. For a lost node, ``power_state`` decides whether it is proven to be off,
``out_of_service_taint`` whose taint it has, and ``non_graceful`` what happens to its pods and
``volumes``.

No submodule is imported here, so that the node agent loads only what it needs.
"""
