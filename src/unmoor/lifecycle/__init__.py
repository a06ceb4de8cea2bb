"""Controllers as pure state machines.

Each derives its phase from the view and returns effects, memory, verdicts and a requeue time.
Nothing here performs I/O or reads a clock.
"""
