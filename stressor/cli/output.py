"""The option `-o`. A verb prints text or JSON; YAML and JSON lines are made of its JSON here, so
that they cannot say anything else. Light, as --help of each verb imports it."""

import io
import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stdout, suppress
from functools import wraps
from typing import Any, TypeVar, cast

import click

Verb = TypeVar("Verb", bound=Callable[..., Any])
FORMS = ("text", "table", "wide", "json", "jsonl", "yaml")
"""`table` is kubectl's word for text. So is `wide`, unless a verb names it as its own."""
WIDE = "wide: each row of a table on one line."


def outputs(*own: str, says: str | None = None) -> Callable[[Verb], Verb]:
    """`-o` with FORMS and the verb's `own`, which `says` explains. The verb is told `text`, `json`
    or one of its own."""
    choice = click.Choice(list(dict.fromkeys((*FORMS, *own))))
    option = click.option("-o", "--output", type=choice, default="text", help=says)
    return lambda verb: option(_converting(verb, {"table", "wide"}.difference(own)))


def output_option(verb: Verb) -> Verb:
    """`-o` of a verb that has no form of its own."""
    return outputs()(verb)


def table_output(verb: Verb) -> Verb:
    """`-o` of a verb that prints a table."""
    return outputs("wide", says=WIDE)(verb)


def _converting(verb: Verb, as_text: set[str]) -> Verb:
    @wraps(verb)
    def converting(*given: Any, output: str, **words: Any) -> Any:
        if output not in ("jsonl", "yaml"):
            return verb(*given, output="text" if output in as_text else output, **words)
        with _converted(_dumper(output)):
            return verb(*given, output="json", **words)

    return cast(Verb, converting)


def _dumper(form: str) -> Callable[[object], str]:
    if form == "jsonl":
        return lambda value: json.dumps(value, separators=(",", ":")) + "\n"
    # Now: at a run's end the disk may hang.
    import yaml

    return lambda value: yaml.safe_dump(value, sort_keys=False)


@contextmanager
def _converted(dump: Callable[[object], str]) -> Iterator[None]:
    """What is no JSON (a script that was asked for, nothing at all) is passed on as it is. The exit
    code of a verb that ends with one stays, whatever becomes of its output."""
    taken = io.BytesIO()
    stream = io.TextIOWrapper(taken, encoding="utf-8", write_through=True)
    try:
        with redirect_stdout(stream):
            yield
    except BaseException:
        with suppress(OSError):
            _print(taken.getvalue().decode(), dump)
        raise
    _print(taken.getvalue().decode(), dump)


def _print(text: str, dump: Callable[[object], str]) -> None:
    with suppress(json.JSONDecodeError):
        text = dump(json.loads(text))
    click.echo(text, nl=False)
