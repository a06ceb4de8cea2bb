"""CustomResourceDefinition schemas and CEL validation.

``validation`` checks a CRD and ``controller`` serves its kind, whose objects ``schema`` and ``cel``
check.
"""
