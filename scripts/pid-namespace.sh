#!/bin/sh
# Run a command in a PID namespace of its own (root). Each parallel test worker runs in one:
# a guard scans all of /proc, and reports UNVERIFIED while another worker's processes come and go.
# The inner shell stays as PID 1 to reap orphans.
exec unshare --pid --fork --kill-child --mount-proc sh -c '"$@"; exit $?' init "$@"
