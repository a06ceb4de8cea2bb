"""What in this cluster will make node life cycles go wrong? (docs/check.md)

``rules`` runs the checks of ``pod_budgets``, ``workloads`` and ``provisioners``; ``finding`` is
what they report with.

Must not: have an effect, or judge for itself what the policy or the engine can be asked.
"""
