"""unmoor removes Kubernetes nodes safely, and only when the disruption pays off.

Each controller is a pure function from a View and a Moment to a Step. Imports point down only:

    sim -> app -> reports -> snapshot -> kube | cloud | host -> runtime | analysis | inputs
        -> lifecycle -> policy -> engine -> model

docs/contribute/architecture.md describes these packages. This module defines only the version, so
importing it is cheap.
"""

__all__ = ["__version__"]

__version__ = "0.11.0"
