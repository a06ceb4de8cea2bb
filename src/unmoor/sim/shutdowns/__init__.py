"""The swarm's second family of worlds: nodes that shut down, gracefully and not.

Must not: change what a seed of the first family stands for.
"""
