"""The rules of ``unmoor check``.

``rules`` describes them, ``finding`` has what their checks share, and ``runner`` runs those. Each
other module checks one subject.

To add a rule, change these files:

1. ``analysis/check/rules.py``: a ``Rule`` with its severity, what it finds and what the problem
   costs.
2. A function in the module for its subject, such as ``analysis/check/pod_starts.py``. It takes a
   ``CheckContext``, and yields the result of its ``make_finding`` for each object, with the cause
   and the fix.
3. ``analysis/check/runner.py``: the function in ``_CHECKS``. A slow one goes into ``_SLOW_CHECKS``,
   so that ``--ignore`` skips its work.
4. ``analysis/check/manifests.py``: the name in ``SKIPPED_RULES``, if manifests without pods or a
   controller would break the rule.
5. ``tests/analysis/check/test_rules.py``: a row in ``CASES`` with the shared objects, those that
   break the rule and those that do not. A test fails without it.
6. Run ``make docs``, which adds the rule to ``docs/reference/checks.md``.
"""
