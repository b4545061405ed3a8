"""Render recovery plans as 80-column text. Standard library only (I6).

Commands are never truncated, and use line continuations so that they can be pasted into a shell.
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
    Rung.ABORT: "stop the load",
    Rung.WAIT: "wait for etcd to recover by itself",
    Rung.REVIVE: "revive members without a restart",
    Rung.RESTART_ONE: "restart one member while the quorum holds",
    Rung.RESTART_ALL: "restart the broken members together",
    Rung.REPAIR: "free space in the db",
    Rung.REPLACE: "replace one member while the quorum holds",
    Rung.RESTORE: "restore a snapshot",
}
_LEGEND = (
    "A step succeeds only when its host confirms it. Any other result, or a timeout, ends the plan."
    " Stopped units are then restarted by the plan or by a fail-safe timer on their host."
)


def exit_code(decision: Decision) -> ExitCode:
    """Return the exit code for a decision that was only shown."""
    return ExitCode.REFUSED if isinstance(decision, Refusal) else ExitCode.PASS


def next_command(decision: Decision, options: Options) -> str:
    """Return the next command, with this invocation's options added."""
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
    """Render the current decision, and those that would follow if it did not help."""
    lines: list[str] = []
    for number, one in enumerate(decisions):
        lines += ["", "Then, if that does not help:"] if number else []
        lines += ["", *decision_lines(one)]
    if isinstance(decisions[0], Plan):
        lines += ["", *_wrapped("", _LEGEND)]
        lines += _wrapped("", "To run the steps manually, get the script with: stressor recover --script")
    return "\n".join(lines[1:]) + "\n"


def decision_lines(one: Decision) -> Iterator[str]:
    """Render one plan with its commands, or the reason why there is none."""
    match one:
        case Plan():
            yield from _plan(one)
        case Refusal(reasons=reasons, by_hand=by_hand):
            yield "Refused. No automatic action is taken:"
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
        yield from _wrapped("     ", f"{step.host or 'this machine'}, {step.limit_s:.0f} s at most:")
        yield from command(step.argv)
    if stage.steps and stage.steps[0].expects:
        yield from _wrapped("     -> ", f"expected: {stage.steps[0].expects}")
    if stage.until is not Until.ANSWERED:
        yield from _wrapped("     until ", f"{stage.until}, for {stage.wait_s:.0f} s at most")


def _by_hand(hands: Sequence[ByHand]) -> Iterator[str]:
    if hands:
        yield "Manual steps. Review each command before you run it:"
    for one in hands:
        # Every line is a comment: a shell must not run the prose when the block is pasted.
        yield from (f"    # {line[6:]}" for line in _wrapped("    # ", one.where))
        # Wrap between words, with line continuations, so that the command can be pasted.
        room = WIDTH - len("     \\")
        parts = textwrap.wrap(one.command, room, break_on_hyphens=False, break_long_words=False)
        yield from (f"    {part} \\" for part in parts[:-1])
        yield f"    {parts[-1]}"


def command(argv: Sequence[str], indent: str = "       ") -> tuple[str, ...]:
    """Wrap a command at WIDTH with line continuations. A word longer than a line continues in column 0."""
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
    """Wrap `line` with a hanging indent after `prefix`. Terminal escape sequences in host output are removed."""
    plain = "".join(letter if letter.isprintable() else "?" for letter in line)
    parts = textwrap.wrap(plain, WIDTH - len(head), break_on_hyphens=False) or [""]
    return [(head if at == 0 else " " * len(head)) + part for at, part in enumerate(parts)]
