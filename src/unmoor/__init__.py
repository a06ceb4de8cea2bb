"""unmoor removes Kubernetes nodes safely, and only when the disruption pays off.

Each controller is a pure function from a View and a Moment to a Step. Imports point down only:

app -> sim | kube | cloud | host -> runtime -> lifecycle -> policy -> engine -> model

This module defines only the version, so importing it is cheap.
"""

__all__ = ["__version__"]

__version__ = "0.6.0"
