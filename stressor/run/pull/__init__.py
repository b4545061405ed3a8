"""The `stressor pull` command. Its logic is in `stressor.image.pull`, which preflight uses too."""
