"""Read-only explanations of disruption decisions (docs/explain.md).

They call the controller's own disruption methods and add no rules of their own.
"""
