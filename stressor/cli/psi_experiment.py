"""`stressor psi experiment` and `psi compare`: compare Prometheus data from spans without and with PSI."""

import os
import shlex
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from importlib.resources import files
from pathlib import Path

from stressor.cli.maintenance import Maintenance, ground_of, has_psi, maintain
from stressor.cli.metrics import load_phase_spans, parse_assignments, parse_timestamp
from stressor.cli.night_run import ChildRunResult, build_run_command, print_warning, supervise_run
from stressor.cli.psi_options import Aim, Observed, Source
from stressor.config.metrics import load_profile
from stressor.config.phases import load_suite
from stressor.core import before_after
from stressor.core.over_time import Measured, Span
from stressor.core.promql import Profile
from stressor.engine.maintenance.course import Halted, until
from stressor.engine.metrics import Server, collect
from stressor.errors import ConfigError, ExitCode, Refused
from stressor.remote.prometheus import prometheus
from stressor.report.before_after import ending
from stressor.report.lines import moment, row
from stressor.report.maintenance import Ending, turns

QUERIES_S = 600.0
"""For about 170 sequential queries."""
_RECENT_S = 3600.0
"""Longer than any rate window."""
_OWN_NODE = "draining Prometheus's node restarts it and invalidates the comparison: exclude it with --host"


@dataclass(frozen=True, slots=True)
class Witness:
    """A Prometheus server and the queries to run on it."""

    server: Server
    profile: Profile

    @classmethod
    def of(cls, source: Source) -> "Witness":
        """Sends no request. Raises ConfigError."""
        path = source.profile or Path(str(files("stressor.config") / "psi-experiment.yaml"))
        profile = load_profile(path, parse_assignments(source.given), source.step)
        return cls(prometheus(source.url, source.token_file, source.ca_file), profile)

    def saw(self, span: Span) -> tuple[Measured, ...]:
        """Run each query over each batch of `span`."""
        return collect(self.profile, before_after.batches(span), self.server, QUERIES_S)

    def lacks(self) -> dict[str, str]:
        """Return, by query, why it has no result right now."""
        queries = tuple(replace(one, instant=True) for one in self.profile.queries)
        now = replace(self.profile, queries=queries)
        span = Span("now", time.time() - _RECENT_S, time.time())
        return before_after.lacking(span, collect(now, [span], self.server, QUERIES_S))


def compare(source: Source, before: str, after: str) -> Ending:
    """`before` and `after` are each a run or START/END. Raises ConfigError."""
    witness, first, last = Witness.of(source), span_of("before", before), span_of("after", after)
    if first.to_unix_s > last.from_unix_s:
        raise ConfigError(("--before must end before --after begins",))
    return ending(before_after.compare(first, last, (*witness.saw(first), *witness.saw(last))))


def span_of(name: str, text: str) -> Span:
    """Parse START/END, or return the hold of a run's last phase. Raises ConfigError."""
    start, slash, end = text.partition("/")
    span = Span(name, parse_timestamp(start), parse_timestamp(end)) if slash else load_phase_spans(text)[1][-1]
    if span.problem or span.length_s < 1 or span.to_unix_s > time.time():
        why = span.problem or "START must be before END, and END must not be in the future"
        raise ConfigError((f"--{name} {text}: {why}",))
    return replace(span, name=name)


def experiment(aim: Aim, source: Source, asked: Observed) -> Ending:
    """Plan the experiment, and run it if confirmed. Raises ConfigError, Refused or LockHeld before any change."""
    witness, ground = Witness.of(source), ground_of(aim)
    if asked.load is not None:
        load_suite(asked.load, inventory=ground.inventory)
    lacks = witness.lacks()
    if whys := before_after.fatal(lacks):
        raise Refused("\n".join(whys))
    boots = ground.survey(on=True)
    if on := [host for host, psi in has_psi(boots).items() if psi]:
        raise Refused(f"{', '.join(on)}: PSI is already on, so there is no baseline: run stressor psi disable")
    plan = [*_side("BEFORE", asked), *turns(has_psi(boots), on=True), *_side("AFTER", asked)]
    plan += row("NOTE", _OWN_NODE)
    plan += row("WARNING", f"Prometheus has no data for {', '.join(lacks)}") if lacks else ()
    if aim.confirm is None:
        return ground.planned(plan)
    print_warning("\n".join(plan))

    def work(one: Maintenance) -> Ending:
        enable = partial(one.switch, [*boots], on=True)
        return conduct(witness, partial(_observe, one, asked), enable)

    return maintain(ground, work)


def conduct(witness: Witness, observe: Callable[[str], Span], enable: Callable[[], None]) -> Ending:
    """Observe, enable PSI, observe again, and compare. Raises MaintenanceHalted."""
    before = observe("before")
    # Query now: a Prometheus without a volume loses its data when its node is drained.
    seen = witness.saw(before)
    if whys := before_after.useless(before, seen):
        raise Halted("\n".join((*whys, "no host was rebooted")), ExitCode.INCONCLUSIVE)
    enable()
    after = observe("after")
    return ending(before_after.compare(before, after, (*seen, *witness.saw(after))))


def _side(label: str, asked: Observed) -> Iterator[str]:
    watched = f"observe the existing pods for {asked.observe_s:g} s"
    if asked.load is not None:
        watched = shlex.join(("stressor", "run", str(asked.load)))
    yield from row(label, f"settle for {asked.settle_s:g} s; {watched}")


def _observe(work: Maintenance, asked: Observed, name: str) -> Span:
    course = work.course
    course.note("", f"{name}: settle for {asked.settle_s:g} s")
    course.wait(asked.settle_s)
    course.begin("", f"{name}: observe")
    if asked.load is None:
        began_unix_s = time.time()
        course.wait(asked.observe_s)
        span = Span(name, began_unix_s, began_unix_s + asked.observe_s)
    else:
        span = span_of(name, _run(work, asked.load))
    course.note("", f"--{name} {moment(span.from_unix_s)}/{moment(span.to_unix_s)}")
    return span


def _run(work: Maintenance, load: Path) -> str:
    """Start the load as a separate run, with the usual gates and guards. Returns the run's name."""
    words = (str(load.absolute()), "--inventory", work.ground.inventory.source_path)
    until(work.course, lambda: work.mandate.doubts(()), work.ground.aim.timeout_s)
    work.mandate.release()
    with supervise_run(build_run_command(words), os.environ, work.course.stopped) as ran:
        if ran.exit_code != ExitCode.PASS or ran.was_signalled:
            report = f": stressor report {ran.run}" if ran.run else ""
            raise Halted(f"the load run exited with {ran.exit_code}{report}", code_after(ran))
    work.mandate.take(())
    return ran.run


def code_after(ran: ChildRunResult) -> ExitCode:
    """Return the experiment's exit code after a run that did not pass.

    A killed run has not proven its load dead. A refused run is not REFUSED here: hosts may have been changed.
    """
    if ran.exit_code in (ExitCode.BREACH, ExitCode.INTERRUPTED, ExitCode.TERMINATED):
        return ExitCode(ran.exit_code)
    if ran.exit_code >= ExitCode.NOT_PROVEN_DEAD:
        return ExitCode.NOT_PROVEN_DEAD
    return ExitCode.INTERRUPTED if ran.was_signalled else ExitCode.FAILED
