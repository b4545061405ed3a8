"""A guard client for tests, with a timeout on every wait."""

import inspect
import os
import select
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import wraps
from pathlib import Path

from stressor.base.model.outcomes import PROVEN
from stressor.safety.guard.protocol import GuardMessage, ProofLine, SurvivorLine, parse_guard_line
from stressor.safety.guard.script import GuardShell, build_guard_command, build_kill_command

TIME_LIMIT = ("timeout", "-s", "KILL", "60")


class GuardClient:
    """A guard process and its output."""

    def __init__(self, state: Path, shell: GuardShell, *, into: Path | None = None, login: Sequence[str] = ()) -> None:
        self.state = state
        self.lines: list[str] = []
        self._rest = b""
        argv = [*TIME_LIMIT, *build_guard_command(shell, state_dir=str(state))]
        if into is not None:
            argv = ["sh", "-c", f'echo $$ > {into}/cgroup.procs; exec "$@"', "sh", *argv]
        self.process = subprocess.Popen(
            [*login, *argv], stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
        )

    def send(self, line: str) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(f"{line}\n".encode())
        self.process.stdin.flush()

    def hang_up(self) -> None:
        """Close both pipes, like a broken channel."""
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.process.stdin.close()
        self.process.stdout.close()

    def wait_for(self, start: str, *, within_s: float = 8.0) -> str:
        """Return the next line that starts with `start`. All lines read are kept in `lines`."""
        until = time.monotonic() + within_s
        while (remaining_s := until - time.monotonic()) > 0:
            line = self._read_line(remaining_s)
            if line is not None and line.startswith(start):
                return line
        raise AssertionError(f"no {start!r} in {within_s} s, but {self.lines}")

    def _read_line(self, left_s: float) -> str | None:
        assert self.process.stdout is not None
        while b"\n" not in self._rest:
            if not select.select([self.process.stdout], [], [], left_s)[0]:
                return None
            data = os.read(self.process.stdout.fileno(), 65536)
            if not data:
                raise AssertionError(f"the guard closed its output after {self.lines}")
            self._rest += data
        line, _, self._rest = self._rest.partition(b"\n")
        self.lines.append(line.decode())
        return self.lines[-1]

    def request(self, line: str, *, within_s: float = 8.0) -> str:
        """Send, and return the answer to it."""
        self.send(line)
        return self.wait_for(f"{line.split()[0]} ", within_s=within_s)

    def arm(self, run: str, *, left_s: float = 40, beat_s: float = 30, holder: str = "") -> str:
        answer = self.request(f"1 arm {run} {left_s} {beat_s} {holder}".rstrip(), within_s=15)
        assert answer.startswith("1 ok arm cgroup="), answer
        return answer

    def wait_for_proof(self, sequence: int, *, within_s: float = 8.0) -> ProofLine:
        line = parse_guard_line(self.wait_for(f"! proof {sequence} ", within_s=within_s))
        assert isinstance(line, ProofLine)
        return line

    def kill(self, sequence: int, reason: str = "test") -> ProofLine:
        assert self.request(f"{sequence} kill {reason}") == f"{sequence} ok kill"
        return self.wait_for_verdict(sequence)

    def wait_for_verdict(self, sequence: int, *, last_s: float = 5.0) -> ProofLine:
        """Return the first clean proof of a kill, or the report after `last_s`.

        The last report comes at 5 s. On a starved machine, early survivors may still be exiting.
        """
        proof = self.wait_for_proof(sequence)
        while proof.state not in PROVEN and proof.took_s < last_s:
            proof = self.wait_for_proof(sequence)
        return proof

    def list_survivors(self, sequence: int) -> list[SurvivorLine]:
        lines = [parse_guard_line(line) for line in self.lines]
        return [m for m in lines if isinstance(m, SurvivorLine) and m.sequence == sequence]

    def parse_messages(self) -> list[GuardMessage]:
        return [parse_guard_line(line) for line in self.lines]

    def list_pids(self) -> list[int]:
        """The guard's own pid and those of its helpers: everything in its session."""
        pids = []
        for entry in Path("/proc").iterdir():
            if entry.name.isdigit() and _read_session_id(entry) == self.process.pid:
                pids.append(int(entry.name))
        return sorted(pids)

    def terminate(self) -> None:
        for _ in range(2):
            for pid in self.list_pids():
                try:
                    os.kill(pid, signal.SIGKILL)
                except ProcessLookupError:
                    continue
        self.process.wait(timeout=10)
        for stream in (self.process.stdin, self.process.stdout):
            assert stream is not None
            try:
                stream.close()
            except BrokenPipeError:
                continue


def _read_session_id(entry: Path) -> int:
    try:
        text = (entry / "stat").read_text(errors="replace")
    except FileNotFoundError, ProcessLookupError:
        return 0
    return int(text.rpartition(") ")[2].split()[3])


def end_late_loops(state: Path) -> None:
    """Kill the late-start loops recorded under `state`."""
    for file in state.glob("*/late.pid"):
        pid, _, start = file.read_text().strip().partition(" ")
        with suppress(FileNotFoundError, ProcessLookupError):
            if Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()[19] == start:
                os.kill(int(pid), signal.SIGKILL)


@contextmanager
def start_guard(
    state: Path, shell: GuardShell, *, into: Path | None = None, login: Sequence[str] = ()
) -> Iterator[GuardClient]:
    """Start a guard, and kill it with all its helpers afterwards. `login` is a wrapper command that execs it."""
    client = GuardClient(state, shell, into=into, login=login)
    try:
        yield client
    finally:
        client.terminate()
        end_late_loops(state)


def for_all_shells(*shells: GuardShell) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Run a test under several shells concurrently, each with a separate state directory."""
    chosen = shells or (GuardShell.DASH, GuardShell.BUSYBOX, GuardShell.BASH)

    def decorate(test: Callable[..., None]) -> Callable[..., None]:
        @wraps(test)
        def run_under_all_shells(state: Path, **given: object) -> None:
            with ThreadPoolExecutor(len(chosen)) as pool:
                runs = [pool.submit(test, state / shell, shell, **given) for shell in chosen]
            failed = [(s, e) for s, r in zip(chosen, runs, strict=True) if (e := r.exception())]
            for shell, error in failed:
                error.add_note(f"under {shell}")
                raise error

        signature = inspect.signature(test)
        parameters = [p for name, p in signature.parameters.items() if name != "shell"]
        run_under_all_shells.__signature__ = signature.replace(parameters=parameters)  # type: ignore[attr-defined]
        return run_under_all_shells

    return decorate


def run_one_shot_kill(
    state: Path, run: str, shell: GuardShell, *, left_s: float | None = 0, unseen: tuple[str, ...] = ()
) -> tuple[int, list[str], float]:
    """Run the one-shot kill. Return its exit code, lines and seconds until its output closed."""
    argv = (*build_kill_command(run, "test", left_s, shell=shell, state_dir=str(state)), *unseen)
    start = time.monotonic()
    done = subprocess.run([*TIME_LIMIT, *argv], capture_output=True, timeout=30, check=False)
    return done.returncode, done.stdout.decode().splitlines(), time.monotonic() - start
