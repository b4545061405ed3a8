"""What `stressor profile` says of one CPU profile, or of two, in text and in JSON."""

import shlex
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from stressor import wire
from stressor.errors import ExitCode
from stressor.profiles.change import BLIND, Change, Pair, Side, changes, find_unverifiable, way_to
from stressor.profiles.decode import Profile, Stack
from stressor.profiles.names import percent, short
from stressor.profiles.renamed import renamed, with_names
from stressor.profiles.stacks import Spent, by_function
from stressor.profiles.truncation import MAX_RECORDED_DEPTH
from stressor.report.document import document
from stressor.report.lines import WIDTH, ascii_only, command, folded, item, moment, seconds

ROWS = 15
"""Functions in a table: what is not among these is not what to look at first."""
SHRUNK = 5
"""How many of them may be functions that take less than before, where others take more."""
_CALLERS = 4
_RENAMED = 4
_HEAD = ("          with calls     by itself", "CHANGE before  after before  after  FUNCTION")


@dataclass(frozen=True, slots=True)
class Named:
    """A profile under the name of its file. `program` is what it is of; empty: not known."""

    name: str
    profile: Profile
    program: str = ""


@dataclass(frozen=True, slots=True)
class Difference:
    """Two profiles, what changed between them, and by which calls the first of that grew (empty:
    nothing grew). Functions of `before` have the names that they have in `after`, as far as
    `renamed` has them, by their old ones. `unverifiable` has the functions that only seem to have
    grown, if truncated stacks hid them before."""

    before: Named
    after: Named
    scale: Pair
    renamed: Mapping[str, str]
    changes: tuple[Change, ...]
    way: Stack
    unverifiable: tuple[str, ...] = ()

    @property
    def grown(self) -> tuple[Change, ...]:
        return tuple(one for one in self.changes if one.change > 0)

    @property
    def verdict(self) -> str:
        """`slower` where some function grew, `unknown` where too few samples could show it or
        truncated stacks can explain all growth, else `same`."""
        if self.way:
            return "slower"
        return "unknown" if self.scale.visible > BLIND or self.unverifiable else "same"

    @property
    def exit_code(self) -> ExitCode:
        """6 for unknown."""
        return ExitCode.INCONCLUSIVE if self.verdict == "unknown" else ExitCode.PASS


def difference(before: Named, after: Named, scale: Pair) -> Difference:
    """Compare two profiles. Two programs have no function with another name."""
    alike = before.program == after.program or not (before.program and after.program)
    names = renamed(before.profile, after.profile, scale) if alike else {}
    old = with_names(before.profile, names)
    candidates = changes(old, after.profile, scale)
    excluded = dict.fromkeys(find_unverifiable(candidates, old, after.profile, scale))
    found = tuple(entry for entry in candidates if entry not in excluded)
    unverifiable = tuple(entry.name for entry in excluded if entry.change > 0)
    grew = bool(found) and found[0].change > 0
    way = way_to(found[0].name, old, after.profile, scale) if grew else ()
    return Difference(replace(before, profile=old), after, scale, names, found, way, unverifiable)


def heading(label: str, one: Named, side: Side, unit: str) -> str:
    """A line that says what a profile is: `before  a.gz  24.9 % of a core, 750 samples in 30 s`."""
    taken = f"{percent(side.busy)} % {unit}, {side.samples:.0f} samples"
    lasted = "" if one.profile.duration_ns is None else _lasted(one.profile.duration_ns)
    began_ns = one.profile.began_ns
    began = "" if began_ns is None else f", from {moment(began_ns / 1e9)}"
    return f"{label}{one.name}: {taken}{lasted}{began}"


def _lasted(duration_ns: int) -> str:
    return f" in {seconds(duration_ns / 1e9)}"


def show_text(one: Named, scale: Pair) -> str:
    """Where the CPU time went, the functions that took most by themselves first."""
    room = scale.after.room_ns
    lines = [*folded(heading("", one, scale.after, scale.unit), 4), "", " SELF%   CUM%  FUNCTION"]
    for name, spent in _largest(one.profile)[:ROWS]:
        own, whole = (percent(ns / room) for ns in (spent.self_ns, spent.cumulative_ns))
        lines += _beside(f"{own:>6}{whole:>7}", name)
    return "\n".join(lines) + "\n"


def show_json(one: Named, scale: Pair) -> str:
    """The same as one object, with every function."""
    room = scale.after.room_ns
    functions = [
        {"name": name, "self": spent.self_ns / room, "cumulative": spent.cumulative_ns / room}
        for name, spent in _largest(one.profile)
    ]
    facts = {
        "shares": scale.unit,
        "profile": _facts(one, scale.after),
        "functions": functions,
    }
    return document("pass", ExitCode.PASS, None, facts)


def _largest(profile: Profile) -> list[tuple[str, Spent]]:
    functions = by_function(profile.stacks).items()
    return sorted(functions, key=lambda one: (-one[1].self_ns, -one[1].cumulative_ns))


def headings(found: Difference) -> list[str]:
    """What the two profiles are, a line each."""
    scale = found.scale
    return [
        heading("before  ", found.before, scale.before, scale.unit),
        heading("after   ", found.after, scale.after, scale.unit),
    ]


def diff_text(found: Difference, next_command: str | None) -> str:
    """What changed, and at last which function to look at first."""
    lines = [part for line in headings(found) for part in folded(line, 8)]
    lines.append("")
    if found.changes:
        lines += [*_HEAD, *(line for one in _shown(found) for line in _row(one)), ""]
    lines += _renamed(found.renamed)
    lines += _programs(found)
    if found.unverifiable and found.way:
        lines += [*folded(f"NOTE  {_describe_truncation(found)}", 6), ""]
    lines += verdict(found)
    if next_command is not None:
        lines += ["next:", *command(next_command)]
    return "\n".join(lines) + "\n"


def _shown(found: Difference) -> Sequence[Change]:
    shrunk = found.changes[len(found.grown) :]
    least = shrunk[-SHRUNK:] if found.grown else shrunk[-ROWS:]
    return (*found.grown[: ROWS - len(least)], *least)


def _row(one: Change) -> list[str]:
    change = one.cumulative_after - one.cumulative_before
    told = f"{'+' if change > 0 else ''}{percent(change)}"
    shares = (one.cumulative_before, one.cumulative_after, one.self_before, one.self_after)
    return _beside(f"{told:>6}" + "".join(f"{percent(share):>7}" for share in shares), one.name)


def _beside(figures: str, function: str) -> list[str]:
    """Figures, and the function with the rest of the line; it goes on below itself."""
    indent = " " * len(figures)
    parts = textwrap.wrap(ascii_only(short(function)), WIDTH - len(figures) - 2) or ["?"]
    return [f"{indent if at else figures}  {part}" for at, part in enumerate(parts)]


def _renamed(names: Mapping[str, str]) -> Iterator[str]:
    """What was taken for one function under two names, as that is a guess."""
    if not names:
        return
    yield "Renamed, it seems, and no slower:"
    for old, new in list(names.items())[:_RENAMED]:
        yield from item(f"{old} -> {new}")
    if len(names) > _RENAMED:
        yield f"  and {len(names) - _RENAMED} more: see -o json"
    yield ""


def _programs(found: Difference) -> Iterator[str]:
    """Somebody may have taken the wrong file; or a program has got another name."""
    one, other = found.before.program, found.after.program
    if one and other and one != other:
        told = f"NOTE  two programs, {one} and {other}: what one of them lacks is no change."
        yield from folded(told, 6)
        yield ""


def _describe_truncation(found: Difference) -> str:
    first, *others = found.unverifiable
    names = f"{short(first)} and {len(others)} more" if others else short(first)
    return (
        f"stacks are truncated at {MAX_RECORDED_DEPTH} calls, which can explain the growth of "
        f"{names}. Compare the functions' own time with `stressor profile show`."
    )


def verdict(found: Difference) -> Iterator[str]:
    """Which function to look at first, or that none grew; the lines, folded."""
    if not found.way:
        sides = found.scale.before, found.scale.after
        was, now = (percent(side.busy) for side in sides)
        if found.unverifiable:
            yield from folded(f"UNKNOWN: {_describe_truncation(found)}", 4)
        elif found.verdict == "unknown":
            counts = " and ".join(f"{side.samples:.0f}" for side in sides)
            least = found.scale.visible
            shows = f"Only a new function with {100 * least:.0f} % of its CPU time would show."
            yield from folded(f"UNKNOWN: {counts} samples are too few. Record it for longer.", 4)
            yield from folded(shows if least < 1 else "No change at all would show.", 4)
        else:
            yield from folded("No function grew by more than chance or load explain.", 4)
        yield from folded(f"The program took {was} % {found.scale.unit}, then {now} %.", 4)
        return
    first = found.changes[0]
    was = percent(first.cumulative_before / found.scale.before.busy)
    now = percent(first.cumulative_after / found.scale.after.busy)
    yield from folded(f"LOOK FIRST at {first.name}", 4)
    yield from folded(f"it takes {now} % of the program's CPU time, and took {was} %", 4)
    callers = found.way[-2 : -2 - _CALLERS : -1]
    if callers:
        yield from folded(f"called by {', by '.join(map(short, callers))}", 4)


def diff_json(found: Difference, next_command: str | None) -> str:
    """The same as one object, with every function that changed."""
    return document(found.verdict, found.exit_code, next_command, difference_facts(found))


def difference_facts(found: Difference) -> dict[str, Any]:
    """What JSON has of a difference."""
    return {
        "shares": found.scale.unit,
        "before": _facts(found.before, found.scale.before),
        "after": _facts(found.after, found.scale.after),
        "look_first": found.way[-1] if found.way else None,
        "called_by": list(found.way[-2::-1]),
        "visible": found.scale.visible,
        "unverifiable": list(found.unverifiable),
        "renamed": dict(found.renamed),
        "functions": [wire.to_dict(one) for one in found.changes],
    }


def _facts(one: Named, side: Side) -> dict[str, Any]:
    profile = one.profile
    return {
        "file": one.name,
        "program": one.program or None,
        "busy": side.busy,
        "samples": round(side.samples),
        "duration_s": None if profile.duration_ns is None else profile.duration_ns / 1e9,
        "began_unix_s": None if profile.began_ns is None else profile.began_ns / 1e9,
    }


def drawing_command(found: Difference, *chosen: str) -> str:
    """What draws the difference. `chosen`: options that say of what, where the names are
    folders."""
    files = found.before.name, found.after.name
    cores = () if found.scale.cores is None else ("--cores", *map(str, found.scale.cores))
    return shlex.join(("stressor", "profile", "diff", *files, *chosen, *cores, "--svg", "diff.svg"))
