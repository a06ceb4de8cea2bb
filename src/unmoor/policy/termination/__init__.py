"""The rules of a drain: which pod goes next, and what may delay or force that.

``drain`` orders the pods and computes the deadline, which ``forced_drain`` and ``reclaim`` can set.
``last_replica`` keeps a pod until another replica is ready, and ``surge_eligibility`` and ``surge``
until its own replacement is. ``surge_default`` selects the pools whose single replicas surge, and
``surge_fallback`` the pods that are evicted after failed surges.

``pdb_advice`` and ``stuck_instances`` report what does not finish.
"""
