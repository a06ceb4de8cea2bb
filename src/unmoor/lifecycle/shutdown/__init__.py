"""State machines for graceful and non-graceful node shutdown.

The node agent runs ``graceful``, whose events and effects are in ``protocol``. ``inhibitor`` holds
logind's lock, ``phases`` stops the pods with ``pod_deletion``, and ``node_patches`` marks the Node.

The controller handles machines that stop without warning. ``out_of_service`` taints a node that is
proven to be off, ``rescue`` does the same by hand, and both write through ``tainting``.
``forced_detach`` warns of volumes at risk, and ``pod_cleanup`` deletes the pods that shutdowns
leave.

This file imports no submodule, so that the node agent loads only those that it needs.
"""
