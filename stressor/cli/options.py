"""Options that several verbs have, as one decorator. Light: --help imports it."""

from collections.abc import Callable

Verb = Callable[..., None]


def together(*options: Callable[[Verb], Verb]) -> Callable[[Verb], Verb]:
    """All `options`, which --help lists in this order."""

    def add(verb: Verb) -> Verb:
        for option in reversed(options):
            verb = option(verb)
        return verb

    return add
