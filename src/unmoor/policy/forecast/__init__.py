"""What will happen to the nodes that are due, for the reports and for the controller's warnings.

``node_holds`` lists everything that keeps each node, and ``estimate`` says when a rollout ends.
Nothing here decides on a command.
"""
