"""Kubernetes API client: the HTTP adapter for the ``Api`` port.

``config`` turns a kubeconfig or a service account into a ``rest_config``. For each verb, ``client``
builds a ``request``, takes the current credentials from ``auth``, and sends it over a
``connection``, perhaps through a ``proxy``. ``codec`` decodes the response, ``interning`` lets
equal parts share their memory, and ``errors`` converts failures. ``clock_skew`` compares the
server's clock with ours.

Credentials and the arguments of plugins never appear in logs or errors; see ``secret``.
"""
