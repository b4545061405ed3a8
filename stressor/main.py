"""The `stressor` entry point. Subcommands are imported on use, to keep startup fast."""

import contextlib
import gc
import importlib
import io
import os
import resource
import sys
import time
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, TextIO

import click
from click.exceptions import Exit

from stressor import __version__
from stressor.base.errors import ConfigError, ExitCode, StressorError

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

COMMAND_GROUPS: Mapping[str, Mapping[str, tuple[str, str]]] = {
    "Learn whether a cluster is ready": {
        "init": ("stressor.load.init.cli:init", "Generate an inventory for a cluster"),
        "preflight": ("stressor.load.preflight.cli:preflight", "Check that load can be started and stopped safely"),
        "run": ("stressor.load.run.cli:run", "Run a suite of load tests, such as smoke, capacity or soak"),
        "report": ("stressor.measure.report.cli:report_command", "Show the results of a run"),
    },
    "Stop the load": {
        "abort": ("stressor.safety.abort.cli:abort", "Stop all load over SSH and verify that it is gone"),
        "diagnose": (
            "stressor.safety.etcd.cli.diagnose:diagnose",
            "Diagnose etcd over SSH, without the Kubernetes API",
        ),
        "recover": ("stressor.safety.etcd.cli.recover:recover", "Restore etcd quorum over SSH"),
    },
    "Catch a regression": {
        "nightly": (
            "stressor.track.nightly.cli:nightly_command",
            "Run a suite and report regressions from earlier runs",
        ),
        "compare": ("stressor.track.regression.compare_cli:compare_command", "Compare the results of two runs"),
    },
    "Manage runs and etcd": {
        "drill": ("stressor.safety.drill.cli:drill", "Test every abort mechanism with harmless processes"),
        "plan": ("stressor.load.plan.cli:plan", "Show what a phase file would do, without running it"),
        "watch": ("stressor.load.run.watch.cli:watch", "Follow a run live in the terminal or a browser"),
        "status": ("stressor.measure.report.cli:status_command", "Show the progress of a run"),
        "cleanup": ("stressor.load.run.cleanup.cli:cleanup", "Remove a run's Jobs, namespace and host files"),
        "unlock": ("stressor.load.run.unlock.cli:unlock", "Release the cluster lock of a finished run"),
        "etcd": ("stressor.safety.etcd.cli.maintenance:etcd", "Check, snapshot, restore or defragment etcd"),
    },
    "Track results": {
        "history": ("stressor.track.history.cli:history", "Store and query results across runs"),
        "changepoints": (
            "stressor.track.regression.cli:changepoints_command",
            "Find the run in which a metric regressed",
        ),
        "metrics": (
            "stressor.measure.report.metrics_cli:metrics_command",
            "Query Prometheus for the time range of a run",
        ),
        "profile": ("stressor.measure.profiling.cli:profile", "Collect and compare Go CPU profiles (pprof)"),
        "exporter": ("stressor.track.exporter.cli:exporter", "Serve run metrics to Prometheus"),
    },
    "More": {
        "docs": ("stressor.manual:docs", "Read the manual"),
        "demo": ("stressor.lab.demo:demo", "Run a demo on the local lab, or --simulated in 20 s"),
        "lab": ("stressor.lab.cli:lab", "Run a local Kubernetes cluster and inject faults"),
        "image": ("stressor.load.image.cli:image_group", "Build the load image, push it, or load it onto the nodes"),
        "pull": ("stressor.load.run.pull.cli:pull", "Pull the load image onto the nodes and time it"),
        "psi": ("stressor.track.psi.cli:psi", "Check kubelet PSI metrics and measure their overhead"),
        "crossover": ("stressor.track.psi.crossover.cli:crossover", "Analyse an A/B test of a host setting"),
        "manifests": ("stressor.track.manifests.cli:manifests", "Print RBAC, schedule, alert and dashboard manifests"),
        "config": ("stressor.access.config.cli:config", "Show the effective settings and their sources"),
        "examples": ("stressor.manual:examples", "Copy the example phase files and playbooks"),
        "completion": ("stressor.manual:completion", "Print a completion script for bash, zsh or fish"),
        "man": ("stressor.manual:man", "Write man pages"),
        "exit-codes": ("stressor.manual:exit_codes", "List the exit codes"),
    },
}
"""The import path and summary of each command, in the order of `--help`."""
COMMANDS = {name: entry for group in COMMAND_GROUPS.values() for name, entry in group.items()}
ABORT_SYNONYMS = frozenset({"stop", "kill", "cancel", "halt"})
"""Unknown commands for which `abort` is suggested."""
PORTABLE_COMMANDS = frozenset({"abort", "docs", "exit-codes", "completion"})
"""The commands that do not need Linux."""

MAX_DESCRIPTORS = 65536
"""Enough for thousands of hosts. The hard limit may be a billion, and some children close every descriptor below it."""
GC_THRESHOLD = 100_000
"""New objects between garbage collections. With Python's default, collections take 5% of an abort or a report."""
MACOS_MAX_DESCRIPTORS = 10240
"""OPEN_MAX. macOS may refuse more, although it reports no hard limit."""
FILE_PARAMETERS = frozenset({"file", "inventory", "jump_key", "key", "kubeconfig", "phasefile"})
"""Parameters that take a file, in addition to those with the metavar FILE."""


class LazyCommandGroup(click.Group):
    """A command group that imports its commands on use."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in COMMANDS:
            return None
        module, _, name = COMMANDS[cmd_name][0].partition(":")
        command = getattr(importlib.import_module(module), name)
        assert isinstance(command, click.Command)
        if ctx.resilient_parsing:
            _enable_file_completion(command)
        return command

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] not in COMMANDS and not ctx.resilient_parsing:
            import difflib

            suggestions = ["abort"] if args[0] in ABORT_SYNONYMS else difflib.get_close_matches(args[0], COMMANDS)
            ctx.fail(f"No such command {args[0]!r}.{f' Did you mean {suggestions[0]}?' if suggestions else ''}")
        _require_supported_system(ctx, args)
        # abort imports little and prints its first line itself.
        if ctx.resilient_parsing or args[0] == "abort":
            return super().resolve_command(ctx, args)
        from stressor.base.common.startup import announce_startup

        with announce_startup(args[0]):
            return super().resolve_command(ctx, args)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete command names without importing every command, which would take seconds."""
        from click.shell_completion import CompletionItem

        names = (name for name in sorted(COMMANDS) if name.startswith(incomplete))
        commands = [CompletionItem(name, help=COMMANDS[name][1]) for name in names]
        return [*commands, *click.Command.shell_complete(self, ctx, incomplete)]

    def invoke(self, ctx: click.Context) -> object:
        """Run the subcommand and turn unexpected exceptions into a short error message."""
        try:
            return super().invoke(ctx)
        except click.NoSuchOption as error:
            if any(error.option_name in param.opts for param in self.params):
                raise click.UsageError(f"{error.option_name} must come before the subcommand.", error.ctx) from error
            raise
        except StressorError, click.ClickException, click.Abort, Exit, BrokenPipeError:
            raise
        except KeyboardInterrupt:
            with contextlib.suppress(OSError):
                click.echo("stressor: interrupted", err=True)
            sys.exit(ExitCode.INTERRUPTED)
        except Exception as error:
            if ctx.params["debug"]:
                raise
            raise StressorError(_describe_unexpected_error(error)) from error

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands by task, before the options and without importing them."""
        width = max(map(len, COMMANDS))
        for title, group in COMMAND_GROUPS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), summary) for name, (_, summary) in group.items()])
        click.Command.format_options(self, ctx, formatter)


def _require_supported_system(ctx: click.Context, args: Sequence[str]) -> None:
    """Raise ConfigError for a command that needs Linux, before a missing system call looks like a fault of a host."""
    command = args[0]
    is_linux = sys.platform == "linux" and hasattr(time, "CLOCK_BOOTTIME")
    if is_linux or command in PORTABLE_COMMANDS or ctx.resilient_parsing:
        return
    if any(arg in ctx.help_option_names for arg in args):
        return
    problem = f"`{command}` needs Linux, and this system is {sys.platform}. Run it on a Linux machine."
    recipe = "  To work through a jump host: stressor docs closed-networks"
    raise ConfigError((problem, recipe, "  To stop load from this machine: stressor abort"))


@click.group(
    cls=LazyCommandGroup,
    context_settings={"help_option_names": ["-h", "--help"]},
    epilog="Run `stressor COMMAND --help` for the options of a command and an example.",
)
@click.version_option(__version__)
@click.option(
    "-c",
    "--config",
    shell_complete=click.Path().shell_complete,
    metavar="FILE",
    help="Settings file. Default: the nearest stressor.yaml.",
)
@click.option("-v", "--verbose", count=True, help="Log progress to stderr. Use -vv for debug output.")
@click.option("-q", "--quiet", is_flag=True, help="Log errors only.")
@click.option(
    "--log-file", shell_complete=click.Path().shell_complete, metavar="FILE", help="Also append the log to FILE."
)
@click.option("--debug", is_flag=True, help="Show the traceback of an unexpected error.")
@click.pass_context
def stressor(
    ctx: click.Context, config: str | None, verbose: int, quiet: bool, log_file: str | None, debug: bool
) -> None:
    """Find how much load a Kubernetes cluster can carry, and stop the load before etcd or the API servers fail.

    \b
    Start with:
      stressor init                 # describe the cluster in an inventory
      stressor preflight --prepare  # check it, test the abort, load the image
      stressor run capacity         # find the limit of each resource

    In an emergency, run `stressor abort` from any terminal. It does not need the Kubernetes API.
    """
    if config is not None:
        # Subcommands and their child processes read it from the environment.
        os.environ["STRESSOR_CONFIG"] = os.path.abspath(config)
    ctx.obj = {"log_file": log_file, "log_level": _select_log_level(verbose, quiet)}


def _select_log_level(verbose: int, quiet: bool) -> str | None:
    """Return the log level name, or None if no option was given. Uses strings to avoid importing the logging module."""
    if verbose and quiet:
        raise click.UsageError("--verbose and --quiet cannot be used together")
    if quiet:
        return "error"
    return (None, "info", "debug")[min(verbose, 2)]


def _describe_unexpected_error(error: Exception) -> str:
    """Describe the error, its location and what to do."""
    import traceback

    if isinstance(error, OSError) and error.filename is not None:
        return f"{error.filename}: {error.strerror}\n  If load may be running: stressor abort"
    frames = traceback.extract_tb(error.__traceback__)
    last = [frame for frame in frames if frame.filename.startswith(os.path.dirname(__file__))][-1]
    return (
        f"unexpected {type(error).__name__}: {error}\n"
        f"  in {os.path.basename(last.filename)}:{last.lineno} of version {__version__}\n"
        "  If load may be running: stressor abort. For a bug report: stressor --debug ..."
    )


def kubectl_plugin() -> None:
    """Entry point of `kubectl stressor`, installed as kubectl-stressor."""
    main(prog_name="kubectl stressor")


def main(argv: Sequence[str] | None = None, prog_name: str = "stressor") -> None:
    """Run the command line. A StressorError exits with its code, any other error with 1."""
    raise_descriptor_limit()
    if isinstance(sys.stdout, io.TextIOWrapper):
        # A name in a script that the terminal's encoding lacks must not end the command.
        sys.stdout.reconfigure(errors="backslashreplace")
    if sys.argv[1:2] in (["abort"], ["report"]):
        gc.set_threshold(GC_THRESHOLD)
    try:
        stressor.main(args=None if argv is None else list(argv), prog_name=prog_name)
    except StressorError as error:
        # Escape control characters, which may come from a host. A closed terminal must not change the exit code.
        message = "".join(c if c.isprintable() or c == "\n" else ascii(c)[1:-1] for c in str(error))
        with contextlib.suppress(OSError):
            print(f"stressor: {message}", file=sys.stderr)
        sys.exit(int(error.exit_code))
    finally:
        _flush_or_discard(sys.stdout)
        _flush_or_discard(sys.stderr)
        if sys.argv[1:2] == ["report"]:
            gc.freeze()  # The exit then does not collect the journal's objects.


def raise_descriptor_limit() -> None:
    """Raise the open-file limit up to MAX_DESCRIPTORS. The usual limit is 1024, and OpenSSH uses three per host."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    ceiling = MACOS_MAX_DESCRIPTORS if sys.platform == "darwin" else MAX_DESCRIPTORS
    wanted = ceiling if hard == resource.RLIM_INFINITY else min(hard, ceiling)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        # A refusal must not stop an abort.
        with contextlib.suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def _flush_or_discard(stream: TextIO | None) -> None:
    """Flush the stream, or redirect it to /dev/null. If the flush at exit fails, Python changes the exit code
    to 120."""
    if stream is None:
        return
    try:
        stream.flush()
    except OSError, ValueError:
        with contextlib.suppress(OSError, ValueError):
            null = os.open(os.devnull, os.O_WRONLY)
            os.dup2(null, stream.fileno())
            os.close(null)


def _enable_file_completion(command: click.Command) -> None:
    """Enable file name completion. Mutates the command, so call it only during shell completion.

    Commands declare files as strings to report errors themselves, and click does not complete strings.
    """
    for param in command.params:
        if param.type is click.STRING and (param.name in FILE_PARAMETERS or param.metavar == "FILE"):
            param.type = click.Path()
    for subcommand in getattr(command, "commands", {}).values():
        _enable_file_completion(subcommand)
