"""The commands that an assessment advises. Each keeps the options that the verdict rests on."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.run_command import build_rerun_command, drop_option, select_phases
from stressor.measure.report.model import RunReport
from stressor.measure.report.results.assessment.observations import Observation
from stressor.measure.report.results.assessment.rules import ASSESS_COMMAND

_KEPT_OPTIONS = ("--inventory", "--requirements")


@dataclass(frozen=True, slots=True)
class Commands:
    """`options` has a value for each of the kept options that was used."""

    reports: Sequence[RunReport]
    options: dict[str, str]

    @classmethod
    def from_runs(cls, reports: Sequence[RunReport], requirements_file: str) -> Commands:
        """`reports` are sorted newest first."""
        options: dict[str, str] = {}
        for report in reversed(reports):
            for previous, word in zip(("", *report.argv), report.argv, strict=False):
                name, _, value = word.partition("=")
                if previous in _KEPT_OPTIONS:
                    options[previous] = word
                elif name in _KEPT_OPTIONS and value:
                    options[name] = value
        return cls(reports, options | ({"--requirements": requirements_file} if requirements_file else {}))

    def add_options(self, command: str) -> str:
        words = shlex.split(command)
        if words[1:2] not in (["run"], ["preflight"]):
            return command
        for name, value in self.options.items():
            words[2:] = _add_option(drop_option(words[2:], name), name, value)
        return shlex.join(words)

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
