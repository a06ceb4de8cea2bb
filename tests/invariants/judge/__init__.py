"""The judge of evictions. It names the row of the manual's table that allows each one.

It reads only the cluster's objects, as raw JSON in the order of their writes, and the times of the
clients' requests. The swarm feeds it from the simulated server, and ``make promise`` also from the
watches of a real one.

| module | what it answers |
|---|---|
| ``objects`` | What does the cluster hold, and what did it hold a moment ago? |
| ``workloads`` | To which workload does a pod belong, and what does its spec keep? |
| ``timeline`` | What has happened to each workload and node? |
| ``facts`` | What is true of one pod when it is evicted? |
| ``floors`` | What may lower the floor for this pod? |
| ``drainers`` | When is the hard end, and when can the patience have ended at the earliest? |
| ``table`` | Which row allows the eviction? |
| ``blocked`` | Which drains have made no progress, and is each one reported? |

The judge never learns a time from the records of unmoor's waits, so a wrong record cannot excuse an
eviction. Its only margins are those for a stale cache and a wrong clock.
"""
