"""Fault injection.

``injectors`` drops, delays and rejects calls, and ``crash_points`` stops a process at a chosen
call.
"""
