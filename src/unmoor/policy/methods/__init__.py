"""The ordered table of disruption methods; emptiness, expiration and drift."""
