"""Render CPU profiles, their diffs and their collections as text and JSON."""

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
SHRUNK = 5
"""Rows reserved for functions that shrank, when others grew."""
_CALLERS = 4
_RENAMED = 4
_HEAD = ("          cumulative        self", "CHANGE before  after before  after  FUNCTION")


@dataclass(frozen=True, slots=True)
class Named:
    """A profile with its file name and the profiled program (empty if unknown)."""

    name: str
    profile: Profile
    program: str = ""


@dataclass(frozen=True, slots=True)
class Difference:
    """The differences between two profiles.

    `growth_path` is the call path of the top regression, or empty if nothing grew. `before` already uses the new names
    in `renamed`. `unverifiable` lists functions whose growth truncated stacks can explain.
    """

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
        """`slower` if a function grew; `unknown` if samples are too few or truncation explains all growth; else
        `same`."""
        if self.way:
            return "slower"
        return "unknown" if self.scale.visible > BLIND or self.unverifiable else "same"

    @property
    def exit_code(self) -> ExitCode:
        return ExitCode.INCONCLUSIVE if self.verdict == "unknown" else ExitCode.PASS


def difference(before: Named, after: Named, scale: Pair) -> Difference:
    """Compare two profiles. Renames are detected only within one program."""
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
    """Describe a profile in one line: `before  a.gz: 24.9 % of a core, 750 samples in 30 s`."""
    taken = f"{percent(side.busy)} % {unit}, {side.samples:.0f} samples"
    lasted = "" if one.profile.duration_ns is None else _lasted(one.profile.duration_ns)
    began_ns = one.profile.began_ns
    began = "" if began_ns is None else f", from {moment(began_ns / 1e9)}"
    return f"{label}{one.name}: {taken}{lasted}{began}"


def _lasted(duration_ns: int) -> str:
    return f" in {seconds(duration_ns / 1e9)}"


def show_text(one: Named, scale: Pair) -> str:
    """List the functions with the most self time."""
    room = scale.after.room_ns
    lines = [*folded(heading("", one, scale.after, scale.unit), 4), "", " SELF%   CUM%  FUNCTION"]
    for name, spent in _largest(one.profile)[:ROWS]:
        own, whole = (percent(ns / room) for ns in (spent.self_ns, spent.cumulative_ns))
        lines += _beside(f"{own:>6}{whole:>7}", name)
    return "\n".join(lines) + "\n"


def show_json(one: Named, scale: Pair) -> str:
    """Like `render_profile_text`, with every function."""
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
    scale = found.scale
    return [
        heading("before  ", found.before, scale.before, scale.unit),
        heading("after   ", found.after, scale.after, scale.unit),
    ]


def diff_text(found: Difference, next_command: str | None) -> str:
    """List the changes, then the function to investigate first."""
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
    """Format the numeric columns and the function name, which wraps in its column."""
    indent = " " * len(figures)
    parts = textwrap.wrap(ascii_only(short(function)), WIDTH - len(figures) - 2) or ["?"]
    return [f"{indent if at else figures}  {part}" for at, part in enumerate(parts)]


def _renamed(names: Mapping[str, str]) -> Iterator[str]:
    """List the detected renames, because they are a guess."""
    if not names:
        return
    yield "Probably renamed, and not slower:"
    for old, new in list(names.items())[:_RENAMED]:
        yield from item(f"{old} -> {new}")
    if len(names) > _RENAMED:
        yield f"  and {len(names) - _RENAMED} more: see -o json"
    yield ""


def _programs(found: Difference) -> Iterator[str]:
    """Warn if the programs differ: the user may have given the wrong file, or the binary was renamed."""
    one, other = found.before.program, found.after.program
    if one and other and one != other:
        told = f"NOTE  the programs differ ({one}, {other}): a function that one lacks is not a regression."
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
    """Yield wrapped lines that name the function to investigate first, or say that none grew."""
    if not found.way:
        sides = found.scale.before, found.scale.after
        was, now = (percent(side.busy) for side in sides)
        if found.unverifiable:
            yield from folded(f"UNKNOWN: {_describe_truncation(found)}", 4)
        elif found.verdict == "unknown":
            counts = " and ".join(f"{side.samples:.0f}" for side in sides)
            least = found.scale.visible
            shows = f"A new function would need {100 * least:.0f} % of the CPU time to be detected."
            yield from folded(f"UNKNOWN: {counts} samples are too few. Record for longer.", 4)
            yield from folded(shows if least < 1 else "No change could be detected.", 4)
        else:
            yield from folded("No function grew by more than sampling noise or load explains.", 4)
        yield from folded(f"The program used {was} % {found.scale.unit}, then {now} %.", 4)
        return
    first = found.changes[0]
    was = percent(first.cumulative_before / found.scale.before.busy)
    now = percent(first.cumulative_after / found.scale.after.busy)
    yield from folded(f"LOOK FIRST at {first.name}", 4)
    yield from folded(f"it uses {now} % of the program's CPU time, up from {was} %", 4)
    callers = found.way[-2 : -2 - _CALLERS : -1]
    if callers:
        yield from folded(f"called by {', by '.join(map(short, callers))}", 4)


def diff_json(found: Difference, next_command: str | None) -> str:
    """Like `render_diff_text`, with every changed function."""
    return document(found.verdict, found.exit_code, next_command, difference_facts(found))


def difference_facts(found: Difference) -> dict[str, Any]:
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
    """Build the command that draws the diff. `selection_args` select a component from two directories."""
    files = found.before.name, found.after.name
    cores = () if found.scale.cores is None else ("--cores", *map(str, found.scale.cores))
    return shlex.join(("stressor", "profile", "diff", *files, *chosen, *cores, "--svg", "diff.svg"))
