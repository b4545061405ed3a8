"""Generate the index docs/reference/commands.md, and the full help that replaces it on the site."""

from collections.abc import Iterator, Sequence

import click

from scripts import ROOT
from stressor.main import COMMAND_GROUPS, stressor
from stressor.manual import walk_commands

PAGE = ROOT / "docs" / "reference" / "commands.md"
_INDEX_INTRODUCTION = """\
`stressor COMMAND --help` prints a command's options and an example, and `stressor man FOLDER` writes man pages.
On the site that `make docs` builds, this page has the full help. [CLI](cli.md) describes output and exit codes."""


def render_reference(*, has_full_help: bool) -> str:
    """Both forms have the same heading for a command, so that a link to it works in either."""
    root, *contexts = walk_commands(stressor)
    paragraphs = ["# Commands", _format_help(root) if has_full_help else _INDEX_INTRODUCTION]
    for group, commands in COMMAND_GROUPS.items():
        paragraphs.append(f"## {group}")
        for name, (_, summary) in commands.items():
            family = [context for context in contexts if context.command_path.split()[1] == name]
            paragraphs.append(f"### stressor {name}")
            paragraphs += _render_help(family) if has_full_help else [_describe_command(summary, family)]
    return "\n\n".join(paragraphs) + "\n"


def _describe_command(summary: str, family: Sequence[click.Context]) -> str:
    """`family` is a command, followed by all of its subcommands."""
    command, *subcommands = family
    if not subcommands:
        return f"{summary}."
    names = [f"`{context.command_path.removeprefix(command.command_path).strip()}`" for context in subcommands]
    return f"{summary}. Subcommands: {', '.join(names)}."


def _render_help(family: Sequence[click.Context]) -> Iterator[str]:
    command, *subcommands = family
    yield _format_help(command)
    for context in subcommands:
        yield f"#### {context.command_path}"
        yield _format_help(context)


def _format_help(context: click.Context) -> str:
    return f"```text\n{context.get_help()}\n```"


if __name__ == "__main__":
    print(render_reference(has_full_help=True), end="")
