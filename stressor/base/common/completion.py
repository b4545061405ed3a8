"""Shell completion of file names."""

import click

FILE_PARAMETERS = frozenset({"file", "inventory", "jump_key", "key", "kubeconfig", "phasefile"})
"""Parameters that take a file, in addition to those with the metavar FILE."""


def enable_file_completion(command: click.Command) -> None:
    """Enable file name completion. Mutates the command, so call it only during shell completion.

    Commands declare files as strings to report errors themselves, and click does not complete strings.
    """
    for param in command.params:
        if param.type is click.STRING and (param.name in FILE_PARAMETERS or param.metavar == "FILE"):
            param.type = click.Path()
    for subcommand in getattr(command, "commands", {}).values():
        enable_file_completion(subcommand)
