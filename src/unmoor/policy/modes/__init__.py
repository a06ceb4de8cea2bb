"""Whether unmoor may act on a node at all, and what differs beside Karpenter.

``modes`` has the rules that differ between the two modes, and ``ownership`` says which nodes this
controller manages. In standalone mode, that follows from ``managed_by``. Beside Karpenter,
``handover_state``, ``permission`` and ``karpenter_lease`` say whether unmoor may act on a pool.

In either mode, a user can stop unmoor with a ``pause`` or with ``observe_mode``.
"""
