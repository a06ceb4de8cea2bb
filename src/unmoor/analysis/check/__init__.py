"""The rules of ``unmoor check``.

``finding`` lists the rules with their severities, and ``runner`` runs them. Each other module
checks one subject. CONTRIBUTING.md has the steps to add a rule.
"""
