"""Build host scripts and queries, and parse their framed output.

A script is POSIX sh, runs as root through `Remote.run`, and prints `key=value` facts between a start and an end marker.
Login noise before the frame is ignored, and truncated output is rejected. Data is passed in "$@" and never interpolated
into the script.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

_PROLOGUE = """\
unset TMOUT BASH_ENV ENV CDPATH GREP_OPTIONS
LC_ALL=C PATH=/usr/sbin:/usr/bin:/sbin:/bin:/usr/local/sbin:/usr/local/bin:$PATH
export LC_ALL PATH
"""


@dataclass(frozen=True, slots=True)
class ScriptFacts:
    """The `key=value` lines of a script's output. Each key has its values in output order."""

    values: Mapping[str, tuple[str, ...]]

    def get_last(self, key: str) -> str | None:
        """Return the last value of `key`, or None if it is missing or empty."""
        return (self.values.get(key) or ("",))[-1] or None

    def get_all(self, key: str) -> tuple[str, ...]:
        return self.values.get(key, ())


@dataclass(frozen=True, slots=True)
class HostQuery[T]:
    """A command for a host, and the parser of its output. `access.ssh.query` runs it.

    `parse` returns None if the output is truncated or malformed, and the query then fails with `incomplete_reason`.
    The exit code counts only with `requires_success`: for a script, the frame shows that it ran to its end.
    """

    argv: tuple[str, ...]
    parse: Callable[[str], T | None]
    incomplete_reason: str = "the host's answer is incomplete"
    requires_success: bool = False


def parse_int(text: str) -> int | None:
    """Parse an integer of at most 64 bits from a host's output; None for anything else.

    `isdigit` alone accepts input that `int` rejects: superscripts, or thousands of digits.
    """
    digits = text.removeprefix("-")
    return int(text) if digits.isascii() and digits.isdigit() and len(digits) <= 20 else None


def parse_unsigned_int(text: str) -> int | None:
    """Like `parse_int`, but reject negative numbers."""
    return None if text.startswith("-") else parse_int(text)


def build_script_argv(name: str, body: str, *args: str) -> tuple[str, ...]:
    """Build the argv that runs the constant script `body` in the frame `name`, with `args` as its "$@"."""
    framed = f"{_PROLOGUE}echo\necho 'stressor-facts {name}'\n{body}\necho 'end {name}'\n"
    return ("sh", "-c", framed, "stressor-check", *args)


def build_script_query[T](name: str, body: str, *args: str, parse: Callable[[ScriptFacts], T | None]) -> HostQuery[T]:
    """Build the query for a script, as in `build_script_argv`. `parse` gets only the facts of a complete frame."""

    def parse_output(text: str) -> T | None:
        facts = parse_facts(name, text)
        return None if facts is None else parse(facts)

    return HostQuery(build_script_argv(name, body, *args), parse_output)


def format_host_port(address: str, port: int) -> str:
    """Format `host:port`, with an IPv6 address in brackets."""
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


_RUN_ALL_SCRIPT = """\
while [ "$#" -gt 1 ]; do
    count=$1 script=$2 at=0
    shift 2
    (
        total=$#
        while [ "$at" -lt "$total" ]; do
            word=$1
            shift
            [ "$at" -lt "$count" ] && set -- "$@" "$word"
            at=$((at + 1))
        done
        exec sh -c "$script" stressor-check "$@" </dev/null
    )
    shift "$count"
done
"""


def join_scripts(scripts: Iterable[tuple[str, ...]]) -> tuple[str, ...]:
    """Combine argvs from `build_script_argv` into one, to run them in order in one SSH session.

    Each script has a separate frame in the output.
    """
    args: list[str] = []
    for argv in scripts:
        script, data = argv[2], argv[4:]
        args += [str(len(data)), script, *data]
    return ("sh", "-c", _RUN_ALL_SCRIPT, "stressor-checks", *args)


def parse_facts(name: str, text: str) -> ScriptFacts | None:
    """Parse the facts in the frame `name`. Returns None if the frame is missing or truncated."""
    lines = text.splitlines()
    try:
        start = lines.index(f"stressor-facts {name}")
        end = lines.index(f"end {name}", start)
    except ValueError:
        return None
    values: dict[str, list[str]] = {}
    for line in lines[start + 1 : end]:
        key, separator, value = line.partition("=")
        if separator:
            values.setdefault(key, []).append(value.strip())
    return ScriptFacts({key: tuple(items) for key, items in values.items()})
