# shellcheck shell=sh
# Start one step of a restore on this host, and wait for it. $1: the ID of this attempt, $2: the seconds to wait. Then
# come the command that tells whether the step is complete, the background server, and the step's commands. Each is a
# count and that many words:
#   5f3a 20  3 test -e /done  0  2 mkdir /a  2 touch /done
# If a step still runs after the wait, its progress is printed. A call with the same ID then waits again.
attempt=$1 wait_s=$2
shift 2
PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
state=/run/stressor/restore
umask 077
# A step runs to its end when stressor or the connection dies. For that, its output goes to files first.
trap '' HUP PIPE
mkdir -p "$state" || exit 1

# exec_first COUNT WORD...: run the first COUNT words. An ETCD_ variable of the login would add to their flags.
exec_first() {
    count=$1 at=0
    shift
    for word; do
        [ "$at" -gt 0 ] || set --
        [ "$at" -ge "$count" ] || set -- "$@" "$word"
        at=$((at + 1))
    done
    exec env -i PATH="$PATH" HOME="$state" LC_ALL=C "$@" </dev/null 9>&-
}

# run_client COUNT WORD...: run a command, and end it if the server exits. It would wait for that server in vain.
run_client() {
    (exec_first "$@") &
    client=$!
    while kill -0 "$client" 2>/dev/null; do
        if [ -e "$state/cancel" ] || ! kill -0 "$server" 2>/dev/null; then
            kill -KILL "$client"
            wait "$client" 2>/dev/null
            error=$(grep -E -m 1 '^panic|^fatal|"level":"(panic|fatal)"' "$state/server" || tail -n 1 "$state/server")
            printf 'the temporary etcd exited: %s\n' "${error#*\"msg\":}" >&2
            return 1
        fi
        sleep 0.1
    done
    wait "$client"
}

run_step() {
    # Is the step complete?
    if [ "$1" -gt 0 ] && (exec_first "$@"); then return 0; fi
    shift "$(($1 + 1))"
    # The background server.
    server='' status=0
    if [ "$1" -gt 0 ]; then
        (exec_first "$@") >"$state/server" 2>&1 &
        server=$!
    fi
    shift "$(($1 + 1))"
    # The commands, until one fails.
    while [ "$#" -gt 0 ] && [ "$status" -eq 0 ]; do
        if [ -n "$server" ]; then run_client "$@"; else (exec_first "$@"); fi 2>"$state/errors"
        status=$?
        [ "$status" -eq 0 ] || echo "${2##*/} exited with $status" >>"$state/errors"
        shift "$(($1 + 1))"
    done
    [ -z "$server" ] || { kill -KILL "$server"; wait "$server"; }
    return "$status"
}

# Take the lock, which a running step holds. Otherwise print the I/O counters of its commands, and exit.
wait_for_step() {
    exec 9>>"$state/lock"
    flock -w "$wait_s" 9 && return
    for pid in $(ps -o pid= --ppid "$(cat "$state/pid")"); do
        sed -En 's/^(rchar|wchar|read_bytes|write_bytes): //p' "/proc/$pid/io"
    done
    printf '\nstressor-restore running\n'
    exit 0
}

wait_for_step
if ! grep -qsx "$attempt" "$state/attempt"; then
    rm -f "$state/cancel"
    : >"$state/errors"
    echo "$attempt" >"$state/attempt" || exit 1
    (
        exec >"$state/output" 2>/dev/null </dev/null
        run_step "$@" && echo "$attempt" >"$state/done"
    ) &
    echo "$!" >"$state/pid"
    wait_for_step
fi
if grep -qsx "$attempt" "$state/done"; then
    cat "$state/output" && printf '\nstressor-restore done\n'
else
    tail -n 20 "$state/errors" >&2
    exit 1
fi
