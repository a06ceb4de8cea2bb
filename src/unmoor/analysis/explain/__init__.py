"""Computes the explanations of ``unmoor explain``.

``node``, ``node_claim``, ``node_pool``, ``pod`` and ``shutdown`` each explain one subject, with the
causes that ``analysis.diagnosis`` finds. docs/reference/formats.md lists their outcomes.

The other modules each add one part, such as the ``placement`` of the pods, the ``remedies``, or the
``calendar`` of windows.
"""
