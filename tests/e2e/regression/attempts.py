"""The experiment's directory: a file for each attempt at a night, and the state directory that its runs wrote."""

import json
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from scripts.pages.regression import PLAN, Mode
from stressor.base.errors import COMPLETED_CODES
from stressor.lab.paths import resolve_lab_paths
from stressor.lab.state import write_atomic
from tests.support.http_recorder import serve_recorder

DIRECTORY_VARIABLE = "STRESSOR_REGRESSION_DIR"
Message = dict[str, Any]


@dataclass(frozen=True)
class Attempt:
    """One run or night on the lab. It is saved before it starts, so an interrupted one has no exit code.

    `runs` ends with the night's run, which may follow up an earlier one. `run_exit_code` is that run's own code.
    """

    number: int
    kubelet: str
    mode: str
    commit: str
    runs: list[str] = field(default_factory=list)
    run_exit_code: int | None = None
    exit_code: int | None = None
    duration_s: float | None = None
    output: str = ""
    messages: list[Message] = field(default_factory=list)

    @property
    def is_complete(self) -> bool:
        """Only the run counts: a wrong evaluation is no reason to measure a night again."""
        return self.run_exit_code in COMPLETED_CODES


def locate_directory() -> Path:
    default = resolve_lab_paths().cache / "experiments" / "regression"
    return Path(os.environ.get(DIRECTORY_VARIABLE) or default).absolute()


def save_attempt(directory: Path, attempt: Attempt) -> None:
    write_atomic(directory / "attempts" / f"{attempt.number:03}.json", json.dumps(asdict(attempt), indent=1) + "\n")


def load_attempts(directory: Path) -> list[Attempt]:
    return [Attempt(**json.loads(path.read_text())) for path in sorted(directory.glob("attempts/[0-9]*.json"))]


def list_nights(directory: Path) -> list[Attempt]:
    return [attempt for attempt in load_attempts(directory) if attempt.is_complete]


def list_remaining_runs(directory: Path) -> Sequence[tuple[str, Mode]]:
    """Return the kubelet and the mode of each run that is still to be recorded."""
    recorded = tuple((night.kubelet, night.mode) for night in list_nights(directory))
    assert recorded == PLAN[: len(recorded)], (
        f"{directory} has runs in another order, {recorded}: name another directory in {DIRECTORY_VARIABLE}"
    )
    return PLAN[len(recorded) :]


@contextmanager
def receive_messages(folder: Path) -> Iterator[tuple[Path, list[Message]]]:
    """Yield a notification file for a webhook on loopback, and a list that holds its messages after the block."""
    messages: list[Message] = []
    with serve_recorder() as recorder:
        url_file, notify_file = folder / "webhook.url", folder / "notify.yaml"
        write_atomic(url_file, recorder.url, 0o600)
        webhook = {"name": "experiment", "format": "json", "url": {"file": str(url_file)}}
        write_atomic(notify_file, json.dumps({"webhooks": [webhook]}), 0o600)
        yield notify_file, messages
        messages.extend(request.json for request in recorder.requests)
