"""The command: verbs are imported when they are called, so that each pays for itself alone."""

import contextlib
import importlib
import os
import resource
import select
import sys
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import TYPE_CHECKING, TextIO

import click
from click.exceptions import Exit

from stressor import __version__
from stressor.errors import ExitCode, StressorError

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

VERBS: Mapping[str, tuple[str, str]] = MappingProxyType(
    {
        "abort": ("stressor.cli.abort:abort", "Stop all load now, over SSH, and prove it"),
        "changepoints": (
            "stressor.cli.changepoints:changepoints",
            "Which run made a metric worse",
        ),
        "cleanup": ("stressor.cli.cleanup:cleanup", "Remove what a run left behind"),
        "compare": ("stressor.cli.compare:compare", "What differs between two runs"),
        "completion": ("stressor.cli.manual:completion", "Tab completion for bash, zsh and fish"),
        "config": ("stressor.cli.config:config", "Which settings hold, and who set them"),
        "crossover": (
            "stressor.cli.crossover:crossover",
            "What a setting does, by hosts that swapped it",
        ),
        "demo": ("stressor.lab.demo:demo", "The main job, on the lab or --simulated in 20 s"),
        "diagnose": ("stressor.cli.diagnose:diagnose", "What is wrong with etcd, over SSH alone"),
        "drill": ("stressor.cli.drill:drill", "Try every way of an abort before it is needed"),
        "etcd": ("stressor.cli.etcd:etcd", "Its db: room, snapshots, compaction, defragmentation"),
        "examples": ("stressor.cli.manual:examples", "Copy the shipped phase files and playbooks"),
        "exit-codes": ("stressor.cli.manual:exit_codes", "What each exit code means"),
        "exporter": (
            "stressor.cli.exporter:exporter",
            "Metrics of runs for a Prometheus, live and afterwards",
        ),
        "history": ("stressor.cli.history:history", "What became of each figure over many runs"),
        "init": ("stressor.cli.init:init", "Draft an inventory from what is there already"),
        "lab": ("stressor.lab.command:lab", "A real Kubernetes on this machine, with faults"),
        "man": ("stressor.cli.manual:man", "Write man pages"),
        "manifests": (
            "stressor.cli.manifests:manifests",
            "Roles, schedules, alerts, a dashboard: printed, not applied",
        ),
        "metrics": (
            "stressor.cli.metrics:metrics",
            "Ask a Prometheus what it saw while a run had its load",
        ),
        "nightly": (
            "stressor.cli.nightly:nightly",
            "Run, and say what became worse since the nights before",
        ),
        "plan": ("stressor.cli.plan:plan", "What a phase file would do, without touching anything"),
        "preflight": (
            "stressor.cli.preflight:preflight",
            "May load start, and could it be stopped?",
        ),
        "psi": (
            "stressor.cli.psi:psi",
            "Pressure of containers: is it measured, what does it cost",
        ),
        "profile": ("stressor.cli.profile:profile", "Which Go function became slower, from pprof"),
        "pull": ("stressor.cli.pull:pull", "Bring the load image to the nodes, and time that"),
        "recover": ("stressor.cli.recover:recover", "Bring etcd's quorum back, over SSH alone"),
        "report": ("stressor.cli.report:report", "What a run did and found, from its journal"),
        "run": ("stressor.cli.run:run", "Run a phase file: watched, guarded, stopped at a limit"),
        "unlock": ("stressor.cli.unlock:unlock", "Give back the lock of a run that is over"),
        "status": ("stressor.cli.status:status", "Where a run stands, from its journal"),
        "watch": ("stressor.cli.watch:watch", "A run, live: in this terminal or in a browser"),
    }
)
FOR_ABORT = frozenset({"stop", "kill", "cancel", "halt"})
"""What people type who mean it."""

DESCRIPTORS = 65536
"""Far above what thousands of hosts take. Not the hard limit, which may be a billion: some programs
that we start close every number below it."""


class Verbs(click.Group):
    """A group whose commands are named as text and imported on use."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted(VERBS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in VERBS:
            return None
        module, _, name = VERBS[cmd_name][0].partition(":")
        found = getattr(importlib.import_module(module), name)
        assert isinstance(found, click.Command)
        if ctx.resilient_parsing:
            from stressor.cli.completing import offer_files

            offer_files(found)
        return found

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] not in VERBS and not ctx.resilient_parsing:
            import difflib

            meant = ["abort"] if args[0] in FOR_ABORT else difflib.get_close_matches(args[0], VERBS)
            ctx.fail(f"No such command {args[0]!r}.{f' Did you mean {meant[0]}?' if meant else ''}")
        # An abort loads little, and says its own first line.
        if ctx.resilient_parsing or args[0] == "abort" or not _is_watched():
            return super().resolve_command(ctx, args)
        # Libraries take up to a second to load: a person sees at once that the command was taken.
        _show(f"{args[0]} ...")
        try:
            return super().resolve_command(ctx, args)
        finally:
            _show("\r\x1b[K")

    def shell_complete(self, ctx: click.Context, incomplete: str) -> "list[CompletionItem]":
        """click's own would import every verb, for seconds."""
        from click.shell_completion import CompletionItem

        names = (name for name in sorted(VERBS) if name.startswith(incomplete))
        verbs = [CompletionItem(name, help=VERBS[name][1]) for name in names]
        return [*verbs, *click.Command.shell_complete(self, ctx, incomplete)]

    def invoke(self, ctx: click.Context) -> object:
        """The top of every verb: what nobody has named ends here, as some lines."""
        try:
            return super().invoke(ctx)
        except click.NoSuchOption as error:
            if any(error.option_name in param.opts for param in self.params):
                raise click.UsageError(f"{error.option_name} goes before the verb.", error.ctx) from error
            raise
        except (StressorError, click.ClickException, click.Abort, Exit, BrokenPipeError):
            raise
        except KeyboardInterrupt:
            with contextlib.suppress(OSError):
                click.echo("stressor: interrupted", err=True)
            sys.exit(ExitCode.INTERRUPTED)
        except Exception as error:
            if ctx.params["debug"]:
                raise
            raise StressorError(_unforeseen(error)) from error

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Commands"):
            formatter.write_dl([(name, VERBS[name][1]) for name in sorted(VERBS)])


@click.group(cls=Verbs, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__)
@click.option(
    "-c",
    "--config",
    shell_complete=click.Path().shell_complete,
    metavar="FILE",
    help="Settings, instead of the nearest stressor.yaml.",
)
@click.option("-v", "--verbose", count=True, help="Log to stderr what is done; -vv: everything.")
@click.option("-q", "--quiet", is_flag=True, help="Log errors only.")
@click.option(
    "--log-file",
    shell_complete=click.Path().shell_complete,
    metavar="FILE",
    help="Append the log to FILE, too.",
)
@click.option("--debug", is_flag=True, help="Show the traceback of an unforeseen error.")
@click.pass_context
def stressor(
    ctx: click.Context,
    config: str | None,
    verbose: int,
    quiet: bool,
    log_file: str | None,
    debug: bool,
) -> None:
    """Find out what a Kubernetes cluster can carry, without killing it.

    In an emergency: `stressor abort`, from any terminal. It needs no Kubernetes API.
    """
    if config is not None:
        # There the verbs look for it, and the processes that they start.
        os.environ["STRESSOR_CONFIG"] = os.path.abspath(config)
    ctx.obj = {"log_file": log_file, "log_level": _log_level(verbose, quiet)}


def _is_watched() -> bool:
    """Whether all output goes to a terminal that can take a line back."""
    is_plain = os.environ.get("TERM", "dumb") == "dumb" or os.environ.get("CI")
    return not is_plain and all(one and one.isatty() for one in (sys.stdout, sys.stderr))


def _show(text: str) -> None:
    """Not on a terminal that was stopped: `recover` must not wait for that."""
    with contextlib.suppress(OSError):
        if select.select((), (2,), (), 0.0)[1]:
            print(text, end="", file=sys.stderr, flush=True)


def _log_level(verbose: int, quiet: bool) -> str | None:
    """None: not given. The names are those of `log.Level`, which is not imported for a verb that
    logs nothing."""
    if verbose and quiet:
        raise click.UsageError("--verbose and --quiet contradict each other")
    if quiet:
        return "error"
    return (None, "info", "debug")[min(verbose, 2)]


def _unforeseen(error: Exception) -> str:
    """What happened, where, and what to do."""
    import traceback

    if isinstance(error, OSError) and error.filename is not None:
        return f"{error.filename}: {error.strerror}\n  If load may be on: stressor abort"
    frames = traceback.extract_tb(error.__traceback__)
    last = [frame for frame in frames if frame.filename.startswith(os.path.dirname(__file__))][-1]
    return (
        f"unforeseen {type(error).__name__}: {error}\n"
        f"  in {os.path.basename(last.filename)}:{last.lineno} of version {__version__}\n"
        "  If load may be on: stressor abort. For a bug report: stressor --debug ..."
    )


def kubectl_plugin() -> None:
    """`kubectl stressor`: kubectl finds a program of the name kubectl-stressor on PATH."""
    main(called="kubectl stressor")


def main(argv: Sequence[str] | None = None, called: str = "stressor") -> None:
    """Run the command line; errors that stressor names end with their exit code, others with 1."""
    raise_descriptor_limit()
    try:
        stressor.main(args=None if argv is None else list(argv), prog_name=called)
    except StressorError as error:
        # It may quote a host, and a terminal that has gone must not change the exit code.
        told = "".join(c if c.isprintable() or c == "\n" else ascii(c)[1:-1] for c in str(error))
        with contextlib.suppress(OSError):
            print(f"stressor: {told}", file=sys.stderr)
        sys.exit(int(error.exit_code))
    finally:
        _let_go(sys.stdout)
        _let_go(sys.stderr)


def raise_descriptor_limit() -> None:
    """Let this process open as many files as the system lets it, up to DESCRIPTORS: the soft limit
    is 1024 mostly, and an armed host of OpenSSH takes three."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = DESCRIPTORS if hard == resource.RLIM_INFINITY else min(hard, DESCRIPTORS)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        # A system that refuses leaves things as they are: no reason to end an abort.
        with contextlib.suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def _let_go(stream: TextIO | None) -> None:
    """Leave nothing in a stream that takes nothing: Python would try once more at its end, and put
    120 in the place of the exit code (a full disk under a redirected abort, for one)."""
    if stream is None:
        return
    try:
        stream.flush()
    except (OSError, ValueError):
        with contextlib.suppress(OSError, ValueError):
            null = os.open(os.devnull, os.O_WRONLY)
            os.dup2(null, stream.fileno())
            os.close(null)
