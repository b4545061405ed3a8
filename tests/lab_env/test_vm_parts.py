"""Unit tests of the lab's VM support, which need neither root nor a VM."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

from stressor.lab import cpio, vm
from stressor.lab import places as p
from stressor.lab.ledger import Ledger, Process, Record, boot_id, start_time


def test_an_archive_is_what_other_programs_take_for_one(tmp_path: Path) -> None:
    written = cpio.archive(
        [
            cpio.Entry("a/b/text", b"five\n"),
            cpio.program("a/b/run", b"#!/bin/sh\necho ran\n"),
            cpio.secret("a/key", b"s"),
            cpio.link("a/null", "/dev/null"),
        ]
    )
    argv = ("busybox", "cpio", "-i", "-d")
    assert shutil.which("busybox")
    subprocess.run(argv, input=written, cwd=tmp_path, check=True, capture_output=True, timeout=20)
    assert (tmp_path / "a/b/text").read_text() == "five\n"
    done = subprocess.run([tmp_path / "a/b/run"], capture_output=True, check=True, timeout=20)
    assert done.stdout == b"ran\n"
    assert (tmp_path / "a/key").stat().st_mode & 0o777 == 0o600
    assert (tmp_path / "a/null").readlink() == Path("/dev/null")


def _record(places: p.Places, owner: Process, machine: Process) -> Path:
    path = places.state / "vm" / "vm.json"
    Ledger(path, Record(boot_id(), "up", processes=(owner, machine))).update()
    return path


def test_a_machine_ends_with_its_owner_and_not_before(tmp_path: Path) -> None:
    places = p.places({"STRESSOR_STATE": str(tmp_path), "HOME": str(tmp_path)})
    me = Process("owner", os.getpid(), start_time(os.getpid()) or 0)
    with subprocess.Popen(["sleep", "30"]) as sleeper:
        machine = Process(vm.PROGRAM, sleeper.pid, start_time(sleeper.pid) or 0)
        path = _record(places, me, machine)
        vm.end_leftover(places)
        assert sleeper.poll() is None
        _record(places, Process("owner", me.pid, me.start_time - 1), machine)
        vm.end_leftover(places)
        assert start_time(sleeper.pid) is None
        assert not path.exists()
