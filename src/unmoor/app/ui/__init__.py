"""The read-only page that ``unmoor run --ui-port`` serves."""
