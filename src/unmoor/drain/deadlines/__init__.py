"""Reads the times by which a drain must end.

| the end | module |
|---|---|
| of a deleted node's drain | ``drain_deadline`` |
| of a command's drain under a ``terminationGracePeriod`` | ``forced_drain`` |
| of a node's life | ``lifetime``, ``capacity_blocks`` |
| of a spot warning | ``reclaim`` |
| of a rollout | ``rollout_deadline`` |
"""
