"""Process setup shared by all commands."""

import json
import sys
from pathlib import Path

import pytest

from tests.support.child_process import run_isolated

LIMITS = """\
import json, resource
from stressor.main import main
try:
    main(["--version"])
except SystemExit:
    print(json.dumps(resource.getrlimit(resource.RLIMIT_NOFILE)))
"""


@pytest.mark.parametrize("hard", [4096, 300])
def test_open_file_limit_is_raised_to_hard_limit(tmp_path: Path, hard: int) -> None:
    """200 hosts armed over OpenSSH need 600 descriptors."""
    script = f'ulimit -Sn 256 && ulimit -Hn {hard} && exec "$@"'
    args = ("bash", "-c", script, "bash", sys.executable, "-c", LIMITS)
    done = run_isolated(*args, state=tmp_path)
    assert json.loads(done.stdout.splitlines()[-1]) == [hard, hard], done.stderr
