"""Logic shared by all disruption methods: candidates, budgets, simulation and backoff."""
