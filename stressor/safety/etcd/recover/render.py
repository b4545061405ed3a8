"""Render recovery plans as 80-column text. Standard library only (I6).

Each command has one whole line, however long, so that it can be pasted into a shell.
"""

import re
import shlex
from collections.abc import Iterator, Sequence

from stressor.base.errors import ExitCode
from stressor.safety.etcd.model.facts import format_set_aside_args
from stressor.safety.etcd.output import CLUSTER_COMMAND, wrap_line
from stressor.safety.etcd.recover.model import (
    Barrier,
    ManualCommand,
    NoActionNeeded,
    RecoveryDecision,
    RecoveryLevel,
    RecoveryOptions,
    RecoveryPlan,
    RecoveryRefusal,
    RecoveryStage,
)

LEVEL_TITLES = {
    RecoveryLevel.ABORT: "stop the load",
    RecoveryLevel.WAIT: "wait for etcd to recover by itself",
    RecoveryLevel.REVIVE: "revive members without a restart",
    RecoveryLevel.RESTART_ONE: "restart one member while the quorum holds",
    RecoveryLevel.RESTART_ALL: "restart the broken members together",
    RecoveryLevel.REPAIR: "free space in the db",
    RecoveryLevel.REPLACE: "replace one member while the quorum holds",
    RecoveryLevel.RESTORE: "restore a snapshot",
}

_BARRIER_TEXTS = {
    Barrier.VOTING: "the new member has caught up and is promoted",
    Barrier.QUORUM: "a linearizable read succeeds",
}
"""Wording for the barriers whose stored value does not read well."""
_SHELL_WORD = re.compile(r"""(?:'[^']*'|"[^"]*"|\S)+""")
"""A word with its quotes. A line continuation inside quotes would become part of the value."""
_LEGEND = (
    "A step succeeds only when its host confirms it. Any other result, or a timeout, ends the plan."
    " Stopped units are then restarted by the plan or by a fail-safe timer on their host."
)


def get_preview_exit_code(decision: RecoveryDecision) -> ExitCode:
    """Return the exit code for a decision that was only shown."""
    return ExitCode.REFUSED if isinstance(decision, RecoveryRefusal) else ExitCode.PASS


def format_recovery_next_step(decision: RecoveryDecision, options: RecoveryOptions) -> str:
    """Return the next command, with this invocation's options added."""
    extra_args = [arg for name in sorted(options.without) for arg in ("--without", name)]
    extra_args += ["--yes"] if options.yes else []
    extra_args += format_set_aside_args(options.set_aside)
    extra_args += ["--prove"] if options.prove else []
    extra_args += ["--accept", f"snapshot={options.no_snapshot}"] if options.no_snapshot else []

    def add_options(match: re.Match[str]) -> str:
        args = extra_args if match[1] == "recover" else ()
        return shlex.join(("stressor", *match[1].split(), *options.target_args, *args))

    match decision:
        case RecoveryPlan():
            argv = ("stressor", "recover", *options.target_args, *extra_args, "--confirm", options.cluster)
            return shlex.join(argv)
        case RecoveryRefusal(next_command=command):
            return CLUSTER_COMMAND.sub(add_options, command)
        case NoActionNeeded():
            return ""


def render_decisions(decisions: Sequence[RecoveryDecision]) -> str:
    """Render the current decision, and those that would follow if it did not help."""
    lines: list[str] = []
    for number, decision in enumerate(decisions):
        lines += ["", "Then, if that does not help:"] if number else []
        lines += ["", *render_decision(decision)]
    if isinstance(decisions[0], RecoveryPlan):
        lines += ["", *wrap_line("", _LEGEND)]
        lines += wrap_line("", "To run the steps manually, get the script with: stressor recover --script")
    return "\n".join(lines[1:]) + "\n"


def render_decision(decision: RecoveryDecision) -> Iterator[str]:
    """Render one plan with its commands, or the reason why there is none."""
    match decision:
        case RecoveryPlan():
            yield from _render_plan(decision)
        case RecoveryRefusal(reasons=reasons, manual_steps=manual_steps):
            yield "Refused. No automatic action is taken:"
            for reason in reasons:
                yield from wrap_line("    ", reason)
            yield from render_manual_steps(manual_steps)
        case NoActionNeeded(reasons=explanation):
            yield from wrap_line("", f"Nothing to do: {explanation}")


def _render_plan(plan: RecoveryPlan) -> Iterator[str]:
    yield f"{plan.level}  {LEVEL_TITLES[plan.level]}"
    for line in plan.reasons:
        yield from wrap_line("    ", line)
    for number, stage in enumerate(plan.stages, 1):
        yield from _render_stage(number, stage)
    for note in plan.notes:
        yield from wrap_line("  note  ", note)


def _render_stage(number: int, stage: RecoveryStage) -> Iterator[str]:
    yield from wrap_line(f"  {number}. ", stage.name)
    for step in stage.steps:
        yield from wrap_line("     ", f"{step.host or 'this machine'}, {step.limit_s:.0f} s at most:")
        yield f"       {shlex.join(step.argv)}"
    if stage.steps and stage.steps[0].expects:
        yield from wrap_line("     -> ", f"expected: {stage.steps[0].expects}")
    if stage.barrier is not Barrier.ANSWERED:
        condition = _BARRIER_TEXTS.get(stage.barrier, stage.barrier)
        yield from wrap_line("     until ", f"{condition}, for {stage.wait_s:.0f} s at most")


def render_manual_steps(steps: Sequence[ManualCommand]) -> Iterator[str]:
    if steps:
        yield "Manual steps. Review each command before you run it:"
    for step in steps:
        # Every line is a comment: a shell must not run the prose when the block is pasted.
        yield from (f"    # {line[6:]}" for line in wrap_line("    # ", step.where))
        if step.command:
            yield from _render_command_chain(step.command)


def _render_command_chain(chain: str) -> Iterator[str]:
    """Give each command of `a && b` a line. The continuation keeps a shell from running `b` after `a` has failed."""
    words: list[str] = []
    for word in _SHELL_WORD.findall(chain):
        if word == "&&":
            yield f"    {' '.join(words)} \\"
            words = []
        words.append(word)
    yield f"    {' '.join(words)}"
