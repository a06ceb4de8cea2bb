"""What commands print or write: text, Markdown, the page of a plan, and dumps.

``render`` formats the results of ``analysis``, ``terminal`` prints them, and ``dump`` saves a
cluster. ``plan_estimates`` completes a plan in parallel ``processes``.
"""
