"""The `-o` option. Commands print text or JSON; YAML and JSON lines are converted from the JSON here."""

import io
import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stdout, suppress
from functools import wraps
from typing import Any, TypeVar, cast

import click

Verb = TypeVar("Verb", bound=Callable[..., Any])
FORMS = ("text", "table", "wide", "json", "jsonl", "yaml")
"""`table` is an alias of `text`, as in kubectl. So is `wide`, unless a command implements it."""
WIDE = "Output format. wide keeps each table row on one line."


def outputs(*own: str, says: str | None = None) -> Callable[[Verb], Verb]:
    """Add `-o` with OUTPUT_FORMATS and `extra_formats`. The command receives `text`, `json` or an extra format."""
    choice = click.Choice(list(dict.fromkeys((*FORMS, *own))))
    option = click.option("-o", "--output", type=choice, default="text", help=says or "Output format.")
    return lambda verb: option(_converting(verb, {"table", "wide"}.difference(own)))


def output_option(verb: Verb) -> Verb:
    """Add `-o` with the standard formats."""
    return outputs()(verb)


def table_output(verb: Verb) -> Verb:
    """Add `-o` for a command that prints a table."""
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
    # Import now: the disk may hang by the end of a run.
    import yaml

    return lambda value: yaml.safe_dump(value, sort_keys=False)


@contextmanager
def _converted(dump: Callable[[object], str]) -> Iterator[None]:
    """Capture stdout and convert it from JSON. Other output, such as a requested script, passes through.

    If the command raises to set an exit code, an output error does not replace that code.
    """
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
