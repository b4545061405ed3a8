"""Scripts for hosts, and the frame in which their answers come back.

A script is POSIX sh, runs as root through `Remote.run`, and prints facts (`key=value` lines) in a
frame with its name: noise of a login before the frame is ignored, and output that was cut off is no
answer. Data travels as "$@" words and never becomes script.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

_PROLOGUE = """\
unset TMOUT BASH_ENV ENV CDPATH GREP_OPTIONS
LC_ALL=C PATH=/usr/sbin:/usr/bin:/sbin:/bin:/usr/local/sbin:/usr/local/bin:$PATH
export LC_ALL PATH
"""


@dataclass(frozen=True, slots=True)
class Facts:
    """The facts in an answer: each key with its values, in the order in which they came."""

    values: Mapping[str, tuple[str, ...]]

    def one(self, key: str) -> str | None:
        """The last value of `key`; None when there is none or it is empty."""
        return (self.values.get(key) or ("",))[-1] or None

    def all(self, key: str) -> tuple[str, ...]:
        """Every value of `key`."""
        return self.values.get(key, ())


def whole(word: str) -> int | None:
    """The integer that a host has printed, of 64 bits at most; None for anything else. `isdigit`
    would let through what `int` refuses: a superscript, or thousands of digits."""
    digits = word.removeprefix("-")
    return int(word) if digits.isascii() and digits.isdigit() and len(digits) <= 20 else None


def counted(word: str) -> int | None:
    """As `whole`, without a sign."""
    return None if word.startswith("-") else whole(word)


def script_argv(name: str, body: str, *words: str) -> tuple[str, ...]:
    """An argv that runs the constant `body` in the frame of check `name`. `words` are its "$@":
    data never becomes script."""
    framed = f"{_PROLOGUE}echo\necho 'stressor-facts {name}'\n{body}\necho 'end {name}'\n"
    return ("sh", "-c", framed, "stressor-check", *words)


def host_port(address: str, port: int) -> str:
    """Both in one word, as URLs and ssh have it: an IPv6 address stands in brackets."""
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


_JOINED = """\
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


def joined(scripts: Iterable[tuple[str, ...]]) -> tuple[str, ...]:
    """One argv that runs the argvs of `script_argv` one after the other, for one session instead
    of many. Each frame of the answer is whole or missing by itself."""
    words: list[str] = []
    for argv in scripts:
        script, data = argv[2], argv[4:]
        words += [str(len(data)), script, *data]
    return ("sh", "-c", _JOINED, "stressor-checks", *words)


def parse_facts(name: str, text: str) -> Facts | None:
    """The facts in the frame of check `name`; None when the frame is missing or was cut off."""
    lines = text.splitlines()
    try:
        start = lines.index(f"stressor-facts {name}")
        end = lines.index(f"end {name}", start)
    except ValueError:
        return None
    values: dict[str, tuple[str, ...]] = {}
    for line in lines[start + 1 : end]:
        key, separator, value = line.partition("=")
        if separator:
            values[key] = (*values.get(key, ()), value.strip())
    return Facts(values)
