"""The life of a NodeClaim in standalone mode, from its launch to its deletion.

``controller`` takes it through ``launch``, ``registration`` and ``deletion``, and ``missing_node``
handles a Node that was deleted by force. Each write is a step of its own, so after a crash the
controller continues with the first one that is missing.

While the node runs, ``disruption_conditions`` and ``pod_events`` maintain the conditions that the
disruption methods read, and ``consistency`` reports what looks wrong. ``garbage_collection`` and
``lease_gc`` remove what has lost its counterpart.

Unlike Karpenter, unmoor lets a NodeClaim wait for a node class that is not ready, deletes it as
soon as the cloud confirms that its instance is gone, and drains a node that has not registered yet.
It adds the conditions Empty and Expired, and does not write Drained, VolumesDetached,
DisruptionReason, ConsistentStateFound or a pool's NodeRegistrationHealthy.
"""
