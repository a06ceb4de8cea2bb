"""The rules that apply only beside Karpenter, which launches and terminates the nodes.

``handover_state`` and ``permission`` say whether unmoor may act on a pool. ``conditions`` and
``limits`` supply the conditions and the checks that Karpenter leaves out.
"""
