"""Runs command lines through the installed `stressor` entry point, all in this process.

Reads a JSON list of argument lists from stdin. Prints the exit code, stdout and stderr of each as
JSON. Starting an interpreter for each of several hundred commands would take minutes.
"""

import io
import json
import sys
from contextlib import redirect_stderr, redirect_stdout
from importlib.metadata import entry_points


def run_command(main, args):
    stdout, stderr = io.StringIO(), io.StringIO()
    sys.argv = ["stressor", *args]
    with redirect_stdout(stdout), redirect_stderr(stderr):
        try:
            exit_code = main()
        except SystemExit as stop:
            exit_code = stop.code
    return int(exit_code or 0), stdout.getvalue(), stderr.getvalue()


if __name__ == "__main__":
    entry_point = entry_points(group="console_scripts")["stressor"].load()
    json.dump([run_command(entry_point, args) for args in json.load(sys.stdin)], sys.stdout)
