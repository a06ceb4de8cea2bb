"""Credentials and TLS.

``credentials`` has a source for each method in ``types``. Rotating files go through
``file_reload``, and ``exec_plugin`` and ``oidc`` share the cache in ``refresh``. ``tls`` builds the
client's contexts.
"""
