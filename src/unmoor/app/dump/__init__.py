"""``unmoor dump`` and anonymization."""
