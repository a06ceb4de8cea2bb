"""``unmoor dump`` and anonymization.

``writer`` saves the fields of ``field_allowlist``. ``anonymize`` and ``anonymize_devices`` replace
the names, and ``verify`` checks that the plan is still the same.
"""
