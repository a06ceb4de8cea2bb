"""Read-only reports about a cluster: plans, explanations, checks and history."""
