"""The decisions of ``unmoor drain --exec``, which runs a command on each node in turn.

``record`` is the annotation in which a node stores its progress, so that a repeated run resumes.
``next_step`` derives from those records what a run does next, and ``recovery`` says what a node
still waits for after its command. ``app/drain/maintenance.py`` performs the steps.
"""
