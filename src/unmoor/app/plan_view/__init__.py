"""How does a plan look to a person? As text in a terminal, or as one HTML page.

Must not: read anything but the plan document, or decide anything.
"""
