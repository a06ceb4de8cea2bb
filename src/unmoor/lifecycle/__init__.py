"""Controllers as pure state machines.

Each works out its current state from the view and returns effects, memory, verdicts and a requeue
time. Nothing here performs I/O or reads a clock.
"""
