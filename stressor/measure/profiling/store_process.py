"""The child process that writes a run's collection into the directory that is its argument."""

import base64
import json
import sys
from pathlib import Path

from stressor.base.errors import ConfigError
from stressor.measure.profiling.model import parse_collection
from stressor.measure.profiling.store import write_collection

if __name__ == "__main__":
    request = json.load(sys.stdin)
    files = {name: base64.b64decode(text) for name, text in request["files"].items()}
    try:
        write_collection(Path(sys.argv[1]), parse_collection(request["index"]), files)
    except ConfigError as error:
        sys.exit(error.problems[0])
