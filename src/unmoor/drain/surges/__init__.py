"""Starts a pod's successor before the pod is evicted.

| subject | modules |
|---|---|
| the facts that the table reads | ``surge_checks`` |
| which pods surge | ``surge_eligibility``, ``surge_default``, ``surge_refusals`` |
| which surges only save time | ``optional_surge`` |
| how a surge starts and goes on | ``surge_start``, ``surge`` |
| the patches that do it | ``surge_patches``, ``dry_runs``, ``surge_rejections`` |
| when it has no room, or has failed | ``surge_room``, ``surge_failure``, ``surge_timeout`` |
| whether a PDB then keeps the pod | ``surge_pdbs`` |
| how it is undone | ``surge_undo``, ``undo_steps`` |
| how a spread stays even | ``surge_spread``, ``second_surge``, ``manual_second_surges`` |
"""
