"""A member's host that is this machine, with programs of a test before its own: no systemd is asked
for a scope."""

import os
import subprocess
import time
from pathlib import Path

from stressor.remote.base import Completed
from stressor.testing.remote import Command

OTHER_WORDS = 'while :; do case $1 in -*) shift ;; *) break ;; esac; done; exec "$@"'
"""What runs the words behind its options, as systemd-run does."""


def program(folder: Path, name: str, body: str) -> Path:
    """A shell script that notes its words in NAME.words before it does anything."""
    path = folder / name
    path.write_text(f'#!/bin/sh\necho "$@" >>{folder}/{name}.words\n{body}\n')
    path.chmod(0o755)
    return path


def locally(folder: Path, took_s: float | None = None) -> Command:
    """Runs what is asked of the host. `took_s`: how long it is said to have taken."""
    path = f"{folder}:{os.environ['PATH']}"

    def run(argv: tuple[str, ...], stdin: bytes) -> Completed:
        # Scripts of `framing` set a PATH of their own.
        words = [word.replace(" PATH=", f" PATH={folder}:", 1) for word in argv]
        env, began_s = {"PATH": path, "ETCDCTL_ENDPOINTS": "other"}, time.monotonic()
        done = subprocess.run(words, input=stdin, capture_output=True, env=env, timeout=100, check=False)
        span_s = time.monotonic() - began_s if took_s is None else took_s
        return Completed(done.returncode, done.stdout, done.stderr, span_s)

    return run
