"""A recovery's plan as text for a terminal of 80 columns, and as JSON. Standard library only (I6).

Commands are whole: what is shown can be copied into a shell, line ends and all.
"""

import re
import shlex
import textwrap
from collections.abc import Iterator, Sequence

from stressor.core.ladder import (
    ByHand,
    Decision,
    NotNeeded,
    Options,
    Plan,
    Refusal,
    Rung,
    Stage,
    Until,
)
from stressor.errors import ExitCode

WIDTH = 80
TITLES = {
    Rung.ABORT: "end the load",
    Rung.WAIT: "wait whether it heals by itself",
    Rung.REVIVE: "revive members without a restart",
    Rung.RESTART_ONE: "restart one member, the quorum holds",
    Rung.RESTART_ALL: "restart the broken members together",
    Rung.REPAIR: "make room in the db",
    Rung.REPLACE: "replace one member, the quorum holds",
    Rung.RESTORE: "restore a snapshot",
}
_LEGEND = (
    "A step counts as done only when its host says so. Whatever else it says, or silence, ends the"
    " plan; units that were stopped are started again, by the plan or by their host's own timer."
)


def exit_code(decision: Decision) -> ExitCode:
    """Of a plan that was only shown: a refusal is told from a plan, and from nothing to do."""
    return ExitCode.REFUSED if isinstance(decision, Refusal) else ExitCode.PASS


def next_command(decision: Decision, options: Options) -> str:
    """What to type next, with what was typed this time."""
    given = [word for name in sorted(options.without) for word in ("--without", name)]
    given += ["--yes"] if options.yes else []
    given += ["--prove"] if options.prove else []
    given += ["--accept", f"snapshot={options.no_snapshot}"] if options.no_snapshot else []

    def aimed(found: re.Match[str]) -> str:
        more = given if found[1] == "recover" else ()
        return shlex.join(("stressor", found[1], *options.aim, *more))

    match decision:
        case Plan():
            words = ("stressor", "recover", *options.aim, *given, "--confirm", options.cluster)
            return shlex.join(words)
        case Refusal(next_command=command):
            return re.sub(r"\bstressor (\w+)", aimed, command)
        case NotNeeded():
            return ""


def text(decisions: Sequence[Decision]) -> str:
    """The plan for now, and what would follow if it changed nothing."""
    lines: list[str] = []
    for number, one in enumerate(decisions):
        lines += ["", "Then, if that does not help:"] if number else []
        lines += ["", *decision_lines(one)]
    if isinstance(decisions[0], Plan):
        lines += ["", *_wrapped("", _LEGEND)]
        lines += _wrapped("", "By hand: stressor recover --script prints what the steps run.")
    return "\n".join(lines[1:]) + "\n"


def decision_lines(one: Decision) -> Iterator[str]:
    """One plan with its commands, or why there is none."""
    match one:
        case Plan():
            yield from _plan(one)
        case Refusal(reasons=reasons, by_hand=by_hand):
            yield "Nothing is done by machine:"
            for reason in reasons:
                yield from _wrapped("    ", reason)
            yield from _by_hand(by_hand)
        case NotNeeded(why=why):
            yield from _wrapped("", f"Nothing to do: {why}")


def _plan(plan: Plan) -> Iterator[str]:
    yield f"{plan.rung}  {TITLES[plan.rung]}"
    for line in plan.why:
        yield from _wrapped("    ", line)
    for number, stage in enumerate(plan.stages, 1):
        yield from _stage(number, stage)
    for note in plan.notes:
        yield from _wrapped("  note  ", note)


def _stage(number: int, stage: Stage) -> Iterator[str]:
    yield from _wrapped(f"  {number}. ", stage.name)
    for step in stage.steps:
        yield from _wrapped("     ", f"{step.host or 'here'}, {step.limit_s:.0f} s at most:")
        yield from command(step.argv)
    if stage.steps and stage.steps[0].expects:
        yield from _wrapped("     -> ", f"expected: {stage.steps[0].expects}")
    if stage.until is not Until.ANSWERED:
        yield from _wrapped("     until ", f"{stage.until}, for {stage.wait_s:.0f} s at most")


def _by_hand(hands: Sequence[ByHand]) -> Iterator[str]:
    if hands:
        yield "By hand, and only after reading what each does:"
    for one in hands:
        # Every line is a comment: a shell must not run the prose when the block is pasted.
        yield from (f"    # {line[6:]}" for line in _wrapped("    # ", one.where))
        # Whole words, and line ends that a shell joins: it will be copied.
        room = WIDTH - len("     \\")
        parts = textwrap.wrap(one.command, room, break_on_hyphens=False, break_long_words=False)
        yield from (f"    {part} \\" for part in parts[:-1])
        yield f"    {parts[-1]}"


def command(argv: Sequence[str], indent: str = "       ") -> tuple[str, ...]:
    """A command in lines that a shell joins again, none wider than WIDTH. A word that is longer
    than a line goes on at the very beginning of the next one."""
    lines, line = list[str](), indent
    for word in map(shlex.quote, argv):
        if line.strip() and len(line) + len(word) + 3 > WIDTH:
            lines.append(f"{line}\\")
            line = indent
        while len(line) + len(word) + 3 > WIDTH and "'" not in word:
            cut = WIDTH - 1 - len(line)
            lines.append(f"{line}{word[:cut]}\\")
            line, word = "", word[cut:]
        line += f"{word} "
    return (*lines, line.rstrip())


def _wrapped(head: str, line: str) -> list[str]:
    """`line` behind `head` and below it. What a host said may hold what a terminal obeys."""
    plain = "".join(letter if letter.isprintable() else "?" for letter in line)
    parts = textwrap.wrap(plain, WIDTH - len(head), break_on_hyphens=False) or [""]
    return [(head if at == 0 else " " * len(head)) + part for at, part in enumerate(parts)]
