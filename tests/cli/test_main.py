"""Process setup shared by all commands."""

import json
import sys
from pathlib import Path

import pytest

from tests.cli.child import run

LIMITS = """\
import json, resource
from stressor.main import main
try:
    main(["--version"])
except SystemExit:
    print(json.dumps(resource.getrlimit(resource.RLIMIT_NOFILE)))
"""


@pytest.mark.parametrize("hard", [4096, 300])
def test_a_process_may_open_as_many_files_as_the_system_lets_it(tmp_path: Path, hard: int) -> None:
    """200 hosts armed over OpenSSH need 600 descriptors."""
    script = f'ulimit -Sn 256 && ulimit -Hn {hard} && exec "$@"'
    words = ("bash", "-c", script, "bash", sys.executable, "-c", LIMITS)
    done = run(*words, state=tmp_path)
    assert json.loads(done.stdout.splitlines()[-1]) == [hard, hard], done.stderr
