"""Shared click options, including `-o`. Keep the imports light: every `--help` loads this module."""

from collections.abc import Callable

Verb = Callable[..., None]


def together(*options: Callable[[Verb], Verb]) -> Callable[[Verb], Verb]:
    """Combine option decorators into one. `--help` lists them in this order."""

    def add(verb: Verb) -> Verb:
        for option in reversed(options):
            verb = option(verb)
        return verb

    return add
