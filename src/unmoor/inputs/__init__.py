"""The reader of every file that users bring: shared encodings, formats and limits."""
