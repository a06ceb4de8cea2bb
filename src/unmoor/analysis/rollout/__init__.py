"""The progress of rollouts, for ``unmoor rollout status``.

``status`` sorts a pool's nodes into the states of ``schema``, and says what each drifted one waits
for. A pool has no drifted nodes for a moment after its template changes, and
``policy/drift/unmarked_drift.py`` keeps that from being taken for success. ``failures`` corrects
the forecast of a deadline, also in a plan.

On a pool that is not adopted, Karpenter replaces the nodes. The status then shows only what holds
Karpenter: its budgets, PDBs and ``karpenter.sh/do-not-disrupt``. Such a rollout has no canary, no
halt, no current zone and no estimate.
"""
