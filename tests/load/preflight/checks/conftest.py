import shutil
import subprocess

import pytest


@pytest.fixture
def start_imitation(tmp_path):
    """Start a copy of sh that has etcd's or k3s's name and arguments, and waits."""
    processes = []

    def start(path, command, *arguments, open_fds=(), **variables):
        program = tmp_path / path
        program.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy("/bin/sh", program)
        (tmp_path / command).write_text("echo ready; read -r line\n")
        process = subprocess.Popen(
            [program, command, *arguments],
            cwd=tmp_path,
            env=variables,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            pass_fds=open_fds,
        )
        processes.append(process)
        assert process.stdout.readline() == b"ready\n"
        return process.pid

    yield start
    for process in processes:
        process.communicate(timeout=5)
