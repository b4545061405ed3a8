"""The commands that an assessment advises. Each keeps the options that the verdict rests on."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.run_command import build_rerun_command, drop_option, select_phases
from stressor.measure.report.model import RunReport
from stressor.measure.report.results.assessment.observations import Observation
from stressor.measure.report.results.assessment.rules import ASSESS_COMMAND

Options = tuple[tuple[str, str], ...]
"""The name and value of each option."""
_SHARED_OPTIONS = ("--inventory", "--image", "--pull-secret", "--requirements")
_RUN_OPTIONS = (*_SHARED_OPTIONS, "--accept", "--accept-unknown-storage")


@dataclass(frozen=True, slots=True)
class Commands:
    """`reports` are sorted newest first. Every command that takes one of the `options` gets it."""

    reports: Sequence[RunReport]
    options: Options

    @classmethod
    def from_runs(cls, reports: Sequence[RunReport], requirements_file: str) -> Commands:
        """Each option comes from the newest run that had it."""
        options = [("--requirements", requirements_file)] if requirements_file else []
        for report in reports:
            known = {name for name, _ in options}
            for previous, word in zip(("", *report.argv), report.argv, strict=False):
                name, _, value = (previous, "", word) if previous in _RUN_OPTIONS else word.partition("=")
                if name in _RUN_OPTIONS and value and name not in known:
                    options.append((name, value))
        return cls(reports, tuple(sorted(options)))

    def add_options(self, command: str) -> str:
        words = shlex.split(command)
        names = {"run": _RUN_OPTIONS, "preflight": _SHARED_OPTIONS}.get("".join(words[1:2]), ())
        options = [(name, value) for name, value in self.options if name in names]
        for name, _ in options:
            words[2:] = drop_option(words[2:], name)
        for name, value in options:
            words[2:] = _add_option(words[2:], name, value)
        return shlex.join(words) if options else command

    def choose_check(self, observation: Observation) -> str:
        """Return the command that looks for the same problem again."""
        if observation.topic is not None:
            return self.add_options(ASSESS_COMMAND)
        return self.add_options(observation.command or self.build_rerun(observation.run, observation.phase))

    def build_rerun(self, run: str, phase: str = "") -> str:
        """A phase of a follow-up takes its load from the run before it, so its whole suite is repeated."""
        reports = {report.run: report for report in self.reports}
        report = reports.get(run) or self.reports[0]
        seen = {report.run}
        while report.continued and report.continued.run in reports.keys() - seen:
            report, phase = reports[report.continued.run], ""
            seen.add(report.run)
        if "run" not in report.argv or report.is_saved_plan:
            return shlex.join(("stressor", "run", report.suite or "staging-full"))
        args: Sequence[str] = drop_option(report.argv[1:], "--resume")
        has_started = any(step.phase == phase for step in report.steps)
        return build_rerun_command(select_phases(args, [phase]) if has_started else args, PhaseChange(phase))


def _add_option(args: Sequence[str], name: str, value: str) -> list[str]:
    end = args.index("--") if "--" in args else len(args)
    return [*args[:end], name, value, *args[end:]]
