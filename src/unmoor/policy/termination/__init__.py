"""The rules of a drain: which pod goes next, and what may delay or force that.

``drain`` orders the pods and computes the deadline, which ``forced_drain`` and ``reclaim`` can set.
``voluntary_drain`` recognizes the drains that ``policy.pod_moves`` may delay, and
``pod_protection`` the pods that an annotation keeps.
``pdb_advice`` and ``stuck_instances`` report what does not finish.
"""
