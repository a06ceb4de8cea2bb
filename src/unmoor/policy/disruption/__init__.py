"""The rules that all disruption methods share.

A pass has one ``context``, with a ``candidate_cache`` and a budget of ``work``. It proposes the
commands of ``types``.

- ``selection`` finds a method's candidates, and those that one command may take together.
- ``holds`` is the table of the rules that keep a node. Its checks read ``schedules`` for when nodes
  may go, ``workloads`` for what their pods would lose, and ``health`` for what is going wrong.
- ``capacity`` simulates where the pods would go.
- ``worth`` weighs the saving against the evictions, on the cluster's ``bill`` if it has
  commitments.
- ``concurrency`` decides what may start while other commands run.
- ``expiry_forecast`` finds the nodes that Karpenter will delete before they are replaced.
"""
