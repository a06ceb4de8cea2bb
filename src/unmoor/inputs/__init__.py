"""The reader of every file that users bring: shared encodings, formats and limits.

``files`` reads a bounded number of bytes and decodes them, and ``archives`` first unpacks gzip and
tar. ``documents`` turns the text into JSON values, with ``yaml_stream`` for YAML.

Limits are checked while a file is read, so that an oversized one ends in an error and not in a lack
of memory. docs/reference/formats.md lists them.
"""
