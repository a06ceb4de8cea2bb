"""Reads objects from files, a live cluster or a cloud provider.

``files`` opens the paths of ``--from``, whose text ``documents`` or ``chart_values`` parses.
``old_dumps`` converts what earlier releases wrote.
``live`` lists the objects of an API server, and ``cloud`` the instance types of an account.
"""
