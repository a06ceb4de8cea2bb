"""Decides on the evictions of other clients, as a PDB whose value is the workload's floor.

``answer`` admits or refuses one request, by the same ``pod_moves.decision`` as unmoor's own drains.
``external_drain`` describes the client's drain for that decision, from what the webhook has seen
and stored. ``drain.drainers`` says who is draining a node, with its hard end and patience.
"""
