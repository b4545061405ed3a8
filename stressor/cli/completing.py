import click

FILES = frozenset({"file", "inventory", "jump_key", "key", "kubeconfig", "phasefile"})
"""Parameters that take a file, in addition to those with the metavar FILE."""


def offer_files(command: click.Command) -> None:
    """Enable file name completion. Mutates the command, so call it only during shell completion.

    Commands declare files as strings to report errors themselves, and click does not complete strings.
    """
    for param in command.params:
        if param.type is click.STRING and (param.name in FILES or param.metavar == "FILE"):
            param.type = click.Path()
    for below in getattr(command, "commands", {}).values():
        offer_files(below)
