"""Measures how many wrong lines in the safety code the tests of CI notice.

``operators`` lists the mutations of a file, and ``patching`` applies one in memory, so the checkout
never changes. ``record`` keeps which tests reach each mutation, and ``runner`` runs them.

No library suits. mutmut leaves out decorated functions, such as properties, and selects tests by
function, which here means thousands for a survivor. Cosmic Ray edits the files on disk, and starts
the whole test command for each mutation, although collecting the tests alone takes 40 seconds.
"""
