"""The read-only view of the cluster, and observations of the cloud.

``snapshot`` defines the view. It keeps each kind in a ``versioned_table``, so that a pass can
freeze it without a copy, and keeps the results of queries as ``observations``. ``scoring`` derives
kube-scheduler's strategy from it.

``modes`` has what differs beside Karpenter. ``ownership`` says which nodes this process manages,
which in standalone mode follows from ``managed_by``, and ``pause`` on which a user has stopped it.

The other modules turn DRA devices into ordinary resources, so that no simulation needs to know
them. ``device_claims`` does that for pods and nodes, with ``node_devices`` and
``extended_resources``, and ``expected_devices`` for nodes that do not exist yet.
"""
