"""The docs use only existing commands and options, each command is tested, and the site has no dead links."""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import click

from scripts.pages.names import names
from stressor.main import stressor
from tests.docs.commands import NOT_RUN, RUN_BY, shown
from tests.paths import ROOT

_COMMAND = re.compile(r"(?:`|^ {4}|^\$ )stressor ((?:[^\s`|#>]+ ?)+)", re.MULTILINE)


def unknown(line: str) -> Iterator[str]:
    command: click.Command = stressor
    for word in re.sub(r"'.*|-o \w+", "", line).split():
        ctx = click.Context(command)
        if word.startswith("--") and word != "--":
            options = (name for param in command.get_params(ctx) for name in param.opts)
            passes_on = command.context_settings.get("ignore_unknown_options")
            if word.partition("=")[0] not in options and not passes_on:
                yield word
        elif isinstance(command, click.Group) and re.fullmatch(r"[a-z][a-z-]+", word):
            below = command.get_command(ctx, word)
            yield from (word,) if below is None else ()
            command = below or command


def test_what_does_not_exist_is_noticed() -> None:
    assert [*unknown("etcd shrink"), *unknown("abort --run r1 --force")] == ["shrink", "--force"]


def test_every_command_in_the_docs_exists() -> None:
    pages = (ROOT / "README.md", *(ROOT / "docs").rglob("*.md"))
    lines = {(page.name, line) for page in pages for line in _COMMAND.findall(page.read_text())}
    assert len(lines) > 200
    assert sorted(one for one in lines if any(unknown(one[1]))) == []


def test_the_reference_is_what_help_prints() -> None:
    """Uses a child process, because a command that a test has invoked directly loses its `-h` option."""
    said = subprocess.check_output((sys.executable, "-m", "scripts.pages.reference"), cwd=ROOT)
    assert (ROOT / "docs" / "cli.md").read_bytes() == said, "make docs"


def test_the_names_are_those_of_the_code() -> None:
    assert (ROOT / "docs" / "names.md").read_text() == names(), "make docs"


def test_every_page_is_on_the_site() -> None:
    pages = {str(page.relative_to(ROOT / "docs")) for page in (ROOT / "docs").rglob("*.md")}
    assert set(re.findall(r"\S+\.md$", (ROOT / "mkdocs.yml").read_text(), re.MULTILINE)) == pages


def test_each_command_is_run_by_a_test_or_has_its_reason() -> None:
    lines, known = set(shown()), (*RUN_BY, *NOT_RUN)
    assert [line for line in lines if not any(re.match(one, line) for one in known)] == []
    assert [one for one in known if not any(re.match(one, line) for line in lines)] == []


def test_the_tests_that_run_commands_exist() -> None:
    for node in RUN_BY.values():
        file, _, name = node.partition("::")
        assert f"\ndef {name}(" in (ROOT / "tests" / file).read_text(), node


def prose(page: Path) -> str:
    return re.sub(r"(?ms)^```.*?^```$", "", page.read_text())


def anchors(page: Path) -> set[str]:
    """Derive anchors from headings as Python-Markdown does."""
    titles = re.findall(r"(?m)^#+ (.*)", re.sub(r"\]\(.*?\)", "", prose(page)))
    bare = (re.sub(r"(?a)[^\w\s-]", "", title).strip().lower() for title in titles)
    return {re.sub(r"[-\s]+", "-", title) for title in bare}


def test_every_link_in_the_readme_resolves() -> None:
    readme = ROOT / "README.md"
    links = re.findall(r"\]\(([^\s)#:]*)(?:#([^\s)]+))?\)", prose(readme))
    assert links
    for file, anchor in links:
        target = ROOT / file if file else readme
        assert target.exists(), file
        assert not anchor or anchor in anchors(target), (file, anchor)


def test_every_link_leads_to_a_place_on_the_site() -> None:
    """Checks what `mkdocs build --strict` does, without mkdocs."""
    for page in (ROOT / "docs").rglob("*.md"):
        for file, anchor in re.findall(r"\]\(([^\s)#:]*)(?:#([^\s)]+))?\)", prose(page)):
            target = (page.parent / file).resolve() if file else page
            assert target.exists(), (page.name, file)
            assert target.is_relative_to(ROOT / "docs"), (page.name, file)
            assert not anchor or anchor in anchors(target), (page.name, file, anchor)
