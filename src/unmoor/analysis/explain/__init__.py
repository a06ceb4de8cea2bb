"""Computes the explanations of ``unmoor explain``.

``node``, ``node_claim``, ``node_pool``, ``pod``, ``disruption`` and ``shutdown`` each explain one
subject, in the form of ``schema``. docs/reference/formats.md lists their outcomes.

``focus`` runs the controller's methods on the selected nodes only, and ``gates`` turns their
verdicts into named checks. The other modules each add one part, such as the ``placement`` of the
pods, the ``remedies``, or the ``calendar`` of windows.
"""
