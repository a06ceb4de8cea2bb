"""Text, JSON and HTML output.

Modules are named after their report. If a report has several formats, they share its sentences, as
``plan_text``, ``plan_markdown`` and ``page`` share ``plan_summary`` and ``plan_details``.
"""
