"""Shared click options, including `-o`. Keep the imports light: every `--help` loads this module."""

from collections.abc import Callable

CommandFunction = Callable[..., None]


def combine_options(
    *options: Callable[[CommandFunction], CommandFunction],
) -> Callable[[CommandFunction], CommandFunction]:
    """Combine option decorators into one. `--help` lists them in this order."""

    def apply_options(command: CommandFunction) -> CommandFunction:
        for option in reversed(options):
            command = option(command)
        return command

    return apply_options
