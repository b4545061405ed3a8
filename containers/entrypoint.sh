#!/bin/sh
# Entry point of the load image. It refuses to start late and ends the load at its deadline, without
# the API or a guard: a kubelet that returns hours later must not start old load.
#   STRESSOR_RUN       the run ID; stays in the environment to mark the processes
#   STRESSOR_START_BY  Unix time after which the load must not start
#   STRESSOR_END_BY    Unix time at which the load is ended
# The arguments are the load tool's command line. Only the tool writes to stdout.
set -u

refuse() {
    echo "stressor-entry: not started: $*" >&2
    exit 78
}

seconds() {
    case $2 in
    '' | *[!0-9]* | ????????????*) refuse "$1 is not a Unix time: '$2'" ;;
    esac
}

[ "$#" -gt 0 ] || refuse "no command"
[ -n "${STRESSOR_RUN:-}" ] || refuse "STRESSOR_RUN is missing"
seconds STRESSOR_START_BY "${STRESSOR_START_BY:-}"
seconds STRESSOR_END_BY "${STRESSOR_END_BY:-}"
now=$(date +%s) || refuse "the clock cannot be read"
seconds date "$now"
[ "$now" -le "$STRESSOR_START_BY" ] || refuse "$((now - STRESSOR_START_BY)) s too late"
left=$((STRESSOR_END_BY - now))
[ "$left" -gt 0 ] || refuse "the deadline has passed"
exec timeout -k 1 "$left" "$@"
