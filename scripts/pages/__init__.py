"""Generators of doc pages. `python -m scripts.pages` rewrites all of them."""
