"""The docs use only existing commands and options, each command is tested, and the site has no dead links."""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

import click

from scripts.pages import site_hook
from stressor.base.shipped import list_manual_pages
from stressor.main import COMMANDS, stressor
from tests.docs.commands import NOT_RUN, RUN_BY, TASK_PAGES, list_documented_commands, read_first_command
from tests.support.paths import ROOT

_SOURCE_SUFFIXES = (".py", ".sh", ".yaml", ".yml", ".j2", ".toml", ".Containerfile")
_COMMAND = re.compile(r"(?:`|^ {4}|^\$ )stressor ((?:[^\s`|#>]+ ?)+)", re.MULTILINE)


def find_unknown_arguments(line: str) -> Iterator[str]:
    command: click.Command = stressor
    for argument in re.sub(r"'.*|-o \w+", "", line).split():
        ctx = click.Context(command)
        if argument.startswith("--") and argument != "--":
            options = (name for param in command.get_params(ctx) for name in param.opts)
            passes_on = command.context_settings.get("ignore_unknown_options")
            if argument.partition("=")[0] not in options and not passes_on:
                yield argument
        elif isinstance(command, click.Group) and re.fullmatch(r"[a-z][a-z-]+", argument):
            subcommand = command.get_command(ctx, argument)
            yield from (argument,) if subcommand is None else ()
            command = subcommand or command


def test_unknown_subcommand_and_option_are_detected() -> None:
    assert [*find_unknown_arguments("etcd shrink"), *find_unknown_arguments("abort --run r1 --force")] == [
        "shrink",
        "--force",
    ]


def test_every_command_in_the_docs_exists() -> None:
    pages = (ROOT / "README.md", *(ROOT / "docs").rglob("*.md"))
    lines = {(page.name, line) for page in pages for line in _COMMAND.findall(page.read_text())}
    assert len(lines) > 100
    assert sorted(item for item in lines if any(find_unknown_arguments(item[1]))) == []


def test_first_command_of_a_task_page_needs_no_file_from_the_clone() -> None:
    for page in TASK_PAGES:
        input_files = [argument for argument in read_first_command(page) if argument.endswith(".yaml")]
        assert input_files == [], page


def test_site_has_the_help_of_every_command(monkeypatch, tmp_path) -> None:
    """The hook uses a child process. In this one, a command that a test has invoked has lost its `-h` option."""
    monkeypatch.setattr(site_hook, "PYTHON", sys.executable)
    full_help = tmp_path / "commands.md"
    full_help.write_text(site_hook.render_page())
    assert "Usage: stressor etcd restore [OPTIONS]" in full_help.read_text()
    assert list_anchors(full_help) >= {f"stressor-{name}" for name in COMMANDS} | {"stressor-etcd-restore"}


def test_source_points_only_to_existing_pages() -> None:
    folders = ("stressor", "phases", "playbooks", "inventories", "containers", "scripts", "bench")
    files = [path for folder in folders for path in (ROOT / folder).rglob("*") if path.suffix in _SOURCE_SUFFIXES]
    text = "\n".join(path.read_text() for path in (*files, ROOT / "Makefile"))
    paths, topics = set(re.findall(r"\bdocs/[\w/-]+\.md", text)), set(re.findall(r"`stressor docs ([\w-]+)`", text))
    assert paths
    assert topics
    assert sorted(path for path in paths if not (ROOT / path).exists()) == []
    assert topics - set(list_manual_pages()) == set()


def test_every_page_is_on_the_site() -> None:
    pages = {str(page.relative_to(ROOT / "docs")) for page in (ROOT / "docs").rglob("*.md")}
    assert set(re.findall(r"\S+\.md$", (ROOT / "mkdocs.yml").read_text(), re.MULTILINE)) == {*pages, site_hook.PAGE}


def test_each_command_is_run_by_a_test_or_has_its_reason() -> None:
    lines, patterns = set(list_documented_commands()), (*RUN_BY, *NOT_RUN)
    assert [line for line in lines if not any(re.match(item, line) for item in patterns)] == []
    assert [item for item in patterns if not any(re.match(item, line) for line in lines)] == []


def test_the_tests_that_run_commands_exist() -> None:
    for node in RUN_BY.values():
        file, _, name = node.partition("::")
        assert f"\ndef {name}(" in (ROOT / "tests" / file).read_text(), node


def read_prose(page: Path) -> str:
    return re.sub(r"(?ms)^```.*?^```$", "", page.read_text())


def list_anchors(page: Path) -> set[str]:
    """Derive anchors from headings as Python-Markdown does."""
    titles = re.findall(r"(?m)^#+ (.*)", re.sub(r"\]\(.*?\)", "", read_prose(page)))
    bare = (re.sub(r"(?a)[^\w\s-]", "", title).strip().lower() for title in titles)
    return {re.sub(r"[-\s]+", "-", title) for title in bare}


def test_every_link_in_the_readme_resolves() -> None:
    readme = ROOT / "README.md"
    links = re.findall(r"\]\(([^\s)#:]*)(?:#([^\s)]+))?\)", read_prose(readme))
    assert links
    for file, anchor in links:
        target = ROOT / file if file else readme
        assert target.exists(), file
        assert not anchor or anchor in list_anchors(target), (file, anchor)


def test_every_link_on_the_site_resolves() -> None:
    """Checks what `mkdocs build --strict` does, without mkdocs."""
    for page in (ROOT / "docs").rglob("*.md"):
        for file, anchor in re.findall(r"\]\(([^\s)#:]*)(?:#([^\s)]+))?\)", read_prose(page)):
            target = (page.parent / file).resolve() if file else page
            assert target.exists(), (page.name, file)
            assert target.is_relative_to(ROOT / "docs"), (page.name, file)
            assert not anchor or anchor in list_anchors(target), (page.name, file, anchor)
