"""The rules of ``unmoor check``.

``rules`` describes them, ``finding`` has what their checks share, and ``runner`` runs those. Each
other module checks one subject. CONTRIBUTING.md has the steps to add a rule.
"""
