"""The numpy implementation of the reference scheduler, for whole clusters.

Equal pods, requirements and selectors are interned. Checks that do not depend on usage run once per
pair. The others run on all nodes at once, as prefilters without false negatives, and the chosen
node is then checked exactly. The package has no scheduling rules of its own.
"""
