"""Uses this machine as an etcd member's host, with fake programs first on PATH and no systemd."""

import os
import subprocess
import time
from pathlib import Path

from stressor.access.ssh.base import Completed
from tests.support.fake_ssh import CommandHandler

EXEC_AFTER_OPTIONS = 'while :; do case $1 in -*) shift ;; *) break ;; esac; done; exec "$@"'
"""Skips its options and execs the rest, like systemd-run."""


def write_fake_program(folder: Path, name: str, body: str) -> Path:
    """Write a shell script that logs its arguments to NAME.words and then runs `body`."""
    path = folder / name
    path.write_text(f'#!/bin/sh\necho "$@" >>{folder}/{name}.words\n{body}\n')
    path.chmod(0o755)
    return path


def make_local_runner(folder: Path, took_s: float | None = None) -> CommandHandler:
    """Return a Command that runs locally. `took_s` overrides the reported duration."""
    path = f"{folder}:{os.environ['PATH']}"

    def run(argv: tuple[str, ...], stdin: bytes) -> Completed:
        # Framed scripts set PATH themselves.
        args = [arg.replace(" PATH=", f" PATH={folder}:", 1) for arg in argv]
        env, began_s = {"PATH": path, "ETCDCTL_ENDPOINTS": "other"}, time.monotonic()
        done = subprocess.run(args, input=stdin, capture_output=True, env=env, timeout=100, check=False)
        span_s = time.monotonic() - began_s if took_s is None else took_s
        return Completed(done.returncode, done.stdout, done.stderr, span_s)

    return run
