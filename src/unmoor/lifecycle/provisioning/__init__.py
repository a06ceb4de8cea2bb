"""The provisioning controller, which creates NodeClaims for pending pods.

``controller`` batches the pods and runs the engine, without the nodes, offerings and pools in
``exclusions``. ``node_claim_template`` turns the result into NodeClaims, ``create_backoff`` slows
down a pool whose NodeClaims are rejected, and ``events`` reports on each pod. ``static_pools``
keeps a pool with ``replicas`` at its size, whatever pods are pending.

``policy/provisioning`` has the rules, including the backoffs after failed launches.
"""
