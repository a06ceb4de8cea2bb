"""Pending pods, nominations, reservations and available offerings."""
