"""Run the commands of a documentation page and compare their output.

In a `console` block, a line that starts with `$ ` is a command, followed by its output. As in doctest, `...` matches
anything.
"""

import doctest
import re
import subprocess
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

_BLOCK = re.compile(r"^```console\n(.*?)^```$", re.MULTILINE | re.DOTALL)
OPTIONS = doctest.ELLIPSIS | doctest.NORMALIZE_WHITESPACE


@dataclass(frozen=True, slots=True)
class Exchange:
    """A command and its expected output on both streams."""

    command: str
    output: str


def parse_exchanges(page: str) -> Iterator[Exchange]:
    """Every command of the page, in order. Lines that begin with `> ` belong to the command."""
    for block in _BLOCK.findall(page):
        for part in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]:
            first, *rest = part.splitlines(keepends=True)
            more = [line.removeprefix("> ") for line in rest if line.startswith("> ")]
            output = "".join(line for line in rest if not line.startswith("> "))
            yield Exchange("".join((first, *more)), output)


@dataclass(frozen=True, slots=True)
class Operator:
    """A non-root user with a directory and an environment."""

    uid: int
    folder: Path
    env: Mapping[str, str]

    def run_command(self, command: str, *, timeout_s: float) -> str:
        """Run a command and return stdout and stderr, interleaved."""
        result = subprocess.run(
            ("/bin/sh", "-c", command),
            cwd=self.folder,
            env=dict(self.env),
            user=self.uid,
            group=self.uid,
            extra_groups=[],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=timeout_s,
            check=False,
        )
        return result.stdout


def describe_mismatch(expected: str, actual: str) -> str | None:
    """Return None if the output matches, and otherwise both texts."""
    if doctest.OutputChecker().check_output(expected, actual, OPTIONS):
        return None
    return f"--- the page\n{expected}--- the command\n{actual}"
