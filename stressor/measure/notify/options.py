"""The option that `run` and `nightly` share. Keep the imports light: `--help` loads this module."""

import click

notify_option = click.option(
    "--notify", metavar="FILE", help="Webhooks, silences and annotations, in YAML (`stressor docs monitoring`)."
)
