"""`stressor watch`: follows a run in a terminal or a browser."""
