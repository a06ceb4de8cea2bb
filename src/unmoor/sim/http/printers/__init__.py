"""Tables for ``kubectl get``.

``table`` builds them from the printers of the built-in kinds, or from a CRD's ``jsonpath`` columns.
"""
