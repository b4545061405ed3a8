"""Each node's pull result, its output line, and the progress bar on a terminal."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

from stressor.access.kube.pull_events import ImageState
from stressor.base import wire
from stressor.base.common.text import escape_unprintable, format_row


@wire.names()
@dataclass(frozen=True, slots=True)
class PullResult:
    """One node's result. If `problem` is empty the image started, and `image` says whether it had to be pulled.
    `pull_s` is as the kubelet reports it."""

    host: str
    problem: str = ""
    image: ImageState = ImageState.UNKNOWN
    pull_s: float | None = None


class PullDisplay:
    """Prints one line per node. With a `console`, it also shows a progress bar there between the lines."""

    def __init__(self, node_count: int, print_line: Callable[[str], None], console: Console | None = None) -> None:
        self._print_line, self._console = print_line, console
        self._progress = Progress(
            SpinnerColumn("line"),
            BarColumn(20),
            MofNCompleteColumn(),
            TimeElapsedColumn(),
            TextColumn("{task.description}", markup=False),
            console=console,
            refresh_per_second=4,
            transient=True,
            redirect_stdout=False,
            redirect_stderr=False,
        )
        self._task = self._progress.add_task("", total=node_count)

    def show_status(self, text: str) -> None:
        """Ignore a closed terminal, which must not prevent the cleanup."""
        if self._console is not None:
            with suppress(OSError):
                self._progress.update(self._task, description=escape_unprintable(text))
                self._progress.start()

    def print_result(self, result: PullResult) -> None:
        self._progress.advance(self._task)
        self._print_rows(format_row("FAIL" if result.problem else "PASS", f"{result.host}: {_describe_pull(result)}"))

    def finish(self, namespace: str, leftovers: Sequence[str]) -> None:
        """Remove the bar, and print what is left in the cluster."""
        rows = (*format_row("LEFT", ", ".join(leftovers)), *format_row("NEXT", f"kubectl delete namespace {namespace}"))
        self._print_rows(rows if leftovers else ())

    def _print_rows(self, rows: Sequence[str]) -> None:
        """Remove the bar first, because the rows may go to the same terminal through another stream."""
        if self._progress.live.is_started:
            with suppress(OSError):
                self._progress.stop()
        for row in rows:
            self._print_line(row)


def _describe_pull(result: PullResult) -> str:
    if result.problem:
        return result.problem
    if result.image is ImageState.PRESENT:
        return "already present"
    if result.image is ImageState.UNKNOWN:
        return "present; no kubelet event shows whether it was pulled"
    return "pulled, duration unknown" if result.pull_s is None else f"pulled in {result.pull_s:.1f} s"
