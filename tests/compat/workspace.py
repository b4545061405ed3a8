"""A writable copy of the released files, and the command line that runs against it."""

import gzip
import json
import os
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

RELEASE = Path(__file__).with_name("df6fafe")
SECOND_RELEASE = Path(__file__).with_name("fcc26c1")
THIRD_RELEASE = Path(__file__).with_name("633d3315")
FOURTH_RELEASE = Path(__file__).with_name("82dea3a3")
FIFTH_RELEASE = Path(__file__).with_name("6897d6e3")
SIXTH_RELEASE = Path(__file__).with_name("b9801c61")
RELEASES = (RELEASE, SECOND_RELEASE, THIRD_RELEASE, FOURTH_RELEASE, FIFTH_RELEASE, SIXTH_RELEASE)
STRESSOR = Path(sys.executable).with_name("stressor")
TIMEOUT_S = 50


@dataclass(frozen=True)
class Workspace:
    """`closed_port` is a loopback port that refuses connections while the workspace exists."""

    path: Path
    closed_port: int
    executable: Path

    @property
    def state(self):
        return self.path / "state"

    @property
    def lifeline(self):
        (path,) = self.state.glob("lifeline/*.json")
        return path

    def build_environment(self, **variables):
        """Return an environment without the caller's settings, cluster, CI job or proxy."""
        return {
            "PATH": os.environ["PATH"],
            "HOME": str(self.path),
            "STRESSOR_STATE": str(self.state),
            "STRESSOR_CONFIG": os.devnull,
            **variables,
        }

    def run(self, *args, **variables):
        return self._run_process([self.executable, *args], variables)

    def run_json(self, *args, **variables):
        """Return the JSON output of a command, with the workspace's path replaced by `$WORK`."""
        result = self.run(*args, "-o", "json", **variables)
        return self.parse_output(result.returncode, result.stdout, result.stderr)

    def run_batch(self, commands, **variables):
        """Run many commands in one process. Return the exit code, stdout and stderr of each."""
        argv = [self.executable.with_name("python"), "-P", Path(__file__).with_name("batch.py")]
        result = self._run_process(argv, variables, json.dumps(commands))
        assert result.returncode == 0, result.stderr
        return json.loads(result.stdout)

    def parse_output(self, exit_code, stdout, stderr):
        assert stdout.startswith("{"), f"exit code {exit_code} and no JSON: {stderr}"
        output = json.loads(stdout.replace(str(self.path), "$WORK"))
        return {"process_exit_code": exit_code, **output}

    def _run_process(self, argv, variables, stdin=""):
        return subprocess.run(
            argv,
            cwd=self.path,
            env=self.build_environment(**variables),
            input=stdin,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
        )


@contextmanager
def open_workspace(path: Path, executable: Path = STRESSOR, release: Path = RELEASE) -> Iterator[Workspace]:
    """Unpack the released files into `path`. Every host in the lifeline file gets a closed loopback
    port. The inventory keeps its addresses: pass it only to `plan`, which opens no connection."""
    shutil.copytree(release, path, dirs_exist_ok=True, ignore=shutil.ignore_patterns("expected"))
    for packed in list(path.glob("state/**/*.gz")) + list(path.glob("plans/*.gz")):
        packed.with_suffix("").write_bytes(gzip.decompress(packed.read_bytes()))
        packed.unlink()
    for entry in path.rglob("*"):
        entry.chmod(0o700 if entry.is_dir() else 0o600)
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        workspace = Workspace(path, reserved.getsockname()[1], executable)
        text = workspace.lifeline.read_text()
        text = text.replace("/home/ops/.local/state/stressor", str(workspace.state))
        text = re.sub(r"10\.203\.77\.\d+", "127.0.0.1", text)
        text = re.sub(r'("port": |127\.0\.0\.1:)\d+', rf"\g<1>{workspace.closed_port}", text)
        workspace.lifeline.write_text(text)
        yield workspace
