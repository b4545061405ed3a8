"""The `stressor pull` command. Its logic is in `stressor.load.image.pull`, which preflight uses too."""
