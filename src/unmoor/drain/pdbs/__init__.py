"""What PodDisruptionBudgets mean for a drain.

``pdb_checks`` says whether they refuse an eviction, and ``pdb_advice`` what would change that.
``pdb_deadlock`` finds the drains that they would stall, and ``leaders`` the pods that go after a
switchover. At a rollout's deadline, ``pdb_bypass`` and ``pdb_turns`` let pods bypass them.
"""
