"""Whether unmoor may act on a node at all.

``preconditions`` checks what the mode requires. Beside Karpenter, ``handover_state``,
``permission`` and ``karpenter_lease`` say whether unmoor may act on a pool. In either mode, a user
can limit unmoor to ``observe_mode``. ``soft_taint_choice`` says which pools get soft taints.
"""
