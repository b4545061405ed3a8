"""Which words of a command line a shell completes as names of files."""

import click

FILES = frozenset({"file", "inventory", "jump_key", "key", "kubeconfig", "phasefile"})
"""Parameters that name a file, beside those whose help says FILE."""


def offer_files(command: click.Command) -> None:
    """Verbs take these as text, for they tell themselves what is wrong with a file, and click
    offers nothing for text. It changes the command: only for a process that completes."""
    for param in command.params:
        if param.type is click.STRING and (param.name in FILES or param.metavar == "FILE"):
            param.type = click.Path()
    for below in getattr(command, "commands", {}).values():
        offer_files(below)
