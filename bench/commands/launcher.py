"""Run one stressor command, and print its exit code, CPU seconds and peak MiB as JSON.

This is a small process of its own, because a child's peak memory is at least that of the process that forked it.
"""

import json
import os
import signal
import subprocess
import sys


def main(arguments: list[str]) -> None:
    argv = (sys.executable, "-m", "stressor", *arguments)
    with subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE) as child:
        assert child.stderr is not None
        for line in child.stderr:
            sys.stderr.buffer.write(line)
            if arguments[:2] == ["exporter", "serve"] and line.startswith(b"http://"):
                try:
                    _scrape_metrics(line.decode().strip())
                finally:
                    child.send_signal(signal.SIGINT)
        _, status, usage = os.wait4(child.pid, 0)
    cost = {"cpu_s": round(usage.ru_utime + usage.ru_stime, 2), "memory_mib": usage.ru_maxrss >> 10}
    print(json.dumps({"exit_code": os.waitstatus_to_exitcode(status), **cost}))


def _scrape_metrics(url: str) -> None:
    from urllib.request import urlopen

    with urlopen(url, timeout=600) as response:  # noqa: S310
        if b"stressor_probe_requests_total{" not in response.read():
            raise RuntimeError("the exporter did not read the journal")


if __name__ == "__main__":
    # A shell's background job ignores SIGINT, and the exporter would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    main(sys.argv[1:])
