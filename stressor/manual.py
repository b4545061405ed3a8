"""The `completion`, `docs`, `man`, `exit-codes` and `examples` commands.

Help, man pages and the reference in docs/ are all generated from the click commands.
"""

import difflib
import shutil
from collections.abc import Iterator
from pathlib import Path

import click
from click.shell_completion import get_completion_class

from stressor import __version__
from stressor.base import shipped
from stressor.base.common.options import output_option
from stressor.base.common.text import render_json_document
from stressor.base.errors import EXIT_CODE_DESCRIPTIONS, ConfigError, ExitCode
lazy from stressor.base.common.table import render_table

COMPINIT = "(( $+functions[compdef] )) || { autoload -Uz compinit && compinit -i }"
"""zsh has no `compdef` until `compinit` has run, and a new account does not run it."""


@click.command("completion")
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]), help="Shell to print the script for.")
@click.pass_context
def completion(ctx: click.Context, shell: str) -> None:
    """Print the shell completion script.

    \b
    bash:  eval "$(stressor completion bash)"
    zsh:   eval "$(stressor completion zsh)"
    fish:  stressor completion fish | source
    """
    kind = get_completion_class(shell)
    assert kind is not None
    script = kind(ctx.find_root().command, {}, "stressor", "_STRESSOR_COMPLETE").source()
    click.echo(script.replace("    compdef ", f"    {COMPINIT}\n        compdef "))


@click.command("docs")
@click.argument(
    "topic",
    required=False,
    shell_complete=lambda _ctx, _param, prefix: _complete_topic(prefix),
    help="Page to print. Without it, the topics are listed.",
)
def docs(topic: str | None) -> None:
    """Print a page of the manual as Markdown, or list the topics.

    TOPIC can also be the target of a link in a page, such as reference/cli.md.

    \b
    Example:
      stressor docs stop-load
    """
    pages = shipped.list_manual_pages()
    if topic is None:
        rows = [(name, _read_title(path)) for name, path in pages.items()]
        click.echo("\n".join(render_table(("TOPIC", "TITLE"), rows)))
        return
    name = Path(topic.partition("#")[0]).stem
    if name not in pages:
        hint = "".join(f" Did you mean {match}?" for match in difflib.get_close_matches(name, pages, n=1))
        raise click.UsageError(f"No such topic {topic!r}.{hint} Run `stressor docs` to list the topics.")
    # Bytes, because the terminal's encoding may lack characters of the page.
    click.echo(pages[name].read_bytes(), nl=False)


def _complete_topic(prefix: str) -> list[str]:
    return [name for name in shipped.list_manual_pages() if name.startswith(prefix)]


def _read_title(page: Path) -> str:
    return page.read_text(encoding="utf-8").partition("\n")[0].removeprefix("# ")


@click.command("exit-codes")
@output_option
def exit_codes(output: str) -> None:
    """List the exit codes. They are the same for every command."""
    if output == "json":
        codes = [{"code": int(c), "name": c.name, "meaning": EXIT_CODE_DESCRIPTIONS[c]} for c in ExitCode]
        click.echo(render_json_document("pass", ExitCode.PASS, None, {"codes": codes}), nl=False)
    else:
        rows = [(str(int(code)), code.name, EXIT_CODE_DESCRIPTIONS[code]) for code in ExitCode]
        click.echo("\n".join(render_table(("CODE", "NAME", "MEANING"), rows)))


@click.command("examples")
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path), help="Destination directory.")
def examples(folder: Path) -> None:
    """Copy the shipped examples into FOLDER.

    These are phase files, requirements, an inventory, playbooks and image build files. Nothing is overwritten.
    """
    if existing := [name for name in shipped.DATA_DIRS if (folder / name).exists()]:
        raise ConfigError((f"{folder} already contains {', '.join(existing)}: choose another directory",))
    for name in shipped.DATA_DIRS:
        click.echo(shutil.copytree(shipped.get_data_dir(name), folder / name))


@click.command("man")
@click.argument(
    "folder",
    type=click.Path(file_okay=False, path_type=Path),
    help="Destination directory, such as ~/.local/share/man/man1.",
)
@click.pass_context
def man(ctx: click.Context, folder: Path) -> None:
    """Write a man page for each command into FOLDER."""
    folder.mkdir(parents=True, exist_ok=True)
    contexts = list(walk_commands(ctx.find_root().command))
    for context in contexts:
        (folder / f"{_get_page_title(context)}.1").write_text(
            "\n".join(_render_man_page(context)) + "\n", encoding="ascii"
        )
    click.echo(f"Wrote {len(contexts)} pages to {folder}. Try: man stressor, man stressor-abort")


def walk_commands(
    command: click.Command, name: str = "stressor", parent: click.Context | None = None
) -> Iterator[click.Context]:
    """Yield an 80-column context for `command` and each of its subcommands. Imports every command."""
    ctx = click.Context(command, parent, name, terminal_width=78, **command.context_settings)
    yield ctx
    for child_name, child in _list_subcommands(ctx):
        yield from walk_commands(child, child_name, ctx)


def _list_subcommands(ctx: click.Context) -> Iterator[tuple[str, click.Command]]:
    if isinstance(ctx.command, click.Group):
        children = ((n, ctx.command.get_command(ctx, n)) for n in ctx.command.list_commands(ctx))
        yield from ((name, child) for name, child in children if child is not None and not child.hidden)


def _get_page_title(ctx: click.Context) -> str:
    return ctx.command_path.replace(" ", "-")


def _render_man_page(ctx: click.Context) -> Iterator[str]:
    command = ctx.command
    yield f'.TH {_get_page_title(ctx).upper()} 1 "" "stressor {__version__}"\n.ad l\n.nh'
    yield f".SH NAME\n{_escape_roff(f'{_get_page_title(ctx)} - {command.get_short_help_str(200)}')}"
    yield f".SH SYNOPSIS\n.B {ctx.command_path}"
    yield _escape_roff(" ".join(command.collect_usage_pieces(ctx)))
    yield ".SH DESCRIPTION"
    for paragraph in (command.help or "").strip().split("\n\n"):
        text = _escape_roff(paragraph.replace("\b", "").strip())
        yield f".PP\n.nf\n{text}\n.fi" if "\b" in paragraph else f".PP\n{text}"
    for title, param_type in (("ARGUMENTS", click.Argument), ("OPTIONS", click.Option)):
        records = (param.get_help_record(ctx) for param in command.get_params(ctx) if isinstance(param, param_type))
        yield from _render_section(title, [record for record in records if record])
    subcommands = [
        (f"{_get_page_title(ctx)}-{n}(1)", child.get_short_help_str(200)) for n, child in _list_subcommands(ctx)
    ]
    yield from _render_section("COMMANDS", subcommands)
    if ctx.parent is None:
        yield from _render_section("EXIT STATUS", [(str(int(code)), EXIT_CODE_DESCRIPTIONS[code]) for code in ExitCode])
    else:
        yield ".SH SEE ALSO\nstressor(1)"


def _render_section(name: str, entries: list[tuple[str, str]]) -> Iterator[str]:
    if entries:
        yield f".SH {name}"
    yield from (f".TP\n\\fB{_escape_roff(term)}\\fR\n{_escape_roff(text)}" for term, text in entries)


def _escape_roff(text: str) -> str:
    """Escape text for roff, including leading control characters. Hyphens stay ASCII, so options can be pasted."""
    escaped = text.replace("\\", "\\e").replace("-", "\\-").replace("'", "\\(aq")
    ascii_text = "".join(c if c.isascii() else f"\\[u{ord(c):04X}]" for c in escaped)
    return "\n".join(f"\\&{line.strip()}" for line in ascii_text.split("\n"))
