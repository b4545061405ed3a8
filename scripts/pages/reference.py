"""Print the help of every command as Markdown, for the site. site_hook.py runs this module."""

from collections.abc import Iterator, Sequence

import click

from stressor.main import COMMAND_GROUPS, stressor
from stressor.manual import walk_commands


def render_reference() -> str:
    root, *contexts = walk_commands(stressor)
    paragraphs = ["# Commands", _format_help(root)]
    for group, commands in COMMAND_GROUPS.items():
        paragraphs.append(f"## {group}")
        for name in commands:
            family = [context for context in contexts if context.command_path.split()[1] == name]
            paragraphs.append(f"### stressor {name}")
            paragraphs += _render_help(family)
    return "\n\n".join(paragraphs) + "\n"


def _render_help(family: Sequence[click.Context]) -> Iterator[str]:
    """`family` is a command, followed by all of its subcommands."""
    command, *subcommands = family
    yield _format_help(command)
    for context in subcommands:
        yield f"#### {context.command_path}"
        yield _format_help(context)


def _format_help(context: click.Context) -> str:
    return f"```text\n{context.get_help()}\n```"


if __name__ == "__main__":
    print(render_reference(), end="")
