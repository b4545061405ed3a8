# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# The guard's worker: runs everything that can block, and kills the load if main cannot.

# write_only: reopen the event FIFO for writing only. Main is then its only reader, so blocked writers get EPIPE if main
# dies.
write_only() {
    exec 8>/proc/self/fd/8
}

# notify_main ID: send main a result event from a child, because a hung main may have a full FIFO. There is one child at
# a time. The next one resends any unsent IDs, and main ignores duplicates.
notify_main() {
    if is_notifying; then
        { kill -9 "$wo_notifier"; } 2>/dev/null
        wo_unsent="$wo_unsent $1"
    else
        # The child has exited, so this only frees the shell's job entry.
        [ -z "$wo_notifier" ] || wait "$wo_notifier"
        wo_unsent=$1
    fi
    wo_notifier=''
    if can_fork; then
        { trap - EXIT && write_notifications; } &
        wo_notifier=$!
    else
        write_notifications
    fi
}

write_notifications() {
    for te_id in $wo_unsent; do echo "r $te_id" >&8; done
}

# is_notifying: true if the child is still writing.
is_notifying() {
    [ -n "$wo_notifier" ] && pstat "/proc/$wo_notifier" && [ "$P_PPID" = "$ME" ] &&
        case $P_STATE in Z | X | x) false ;; esac
}

worker_end() {
    unfreeze
    is_notifying && { kill -9 "$wo_notifier"; } 2>/dev/null
}

# is_dropped_job ID WHAT: true if main has already answered this job as overdue. A job that kills is never dropped.
is_dropped_job() {
    case $2 in watch | prove) line "$DIR/overdue" && [ "$1" -le "$LINE" ] ;; *) false ;; esac
}

# is_no_kill_waiting: a long scan that kills nothing gives way to a kill behind it, and its result is unknown.
is_no_kill_waiting() {
    ! { line "$DIR/kill.job" && [ "$LINE" -gt "$wo_job" ]; }
}

# worker: read jobs from the FIFO, write results to the run's directory, and notify main.
worker() {
    exec 3<&- >/dev/null
    write_only
    wo_notifier='' FROZEN_FILE=$DIR/frozen
    trap worker_end EXIT
    identify_self
    # A replacement does not inherit the CPU weight if main has real-time priority instead.
    [ -z "${WEIGHT_DIR:-}" ] || put "$WEIGHT_DIR/cgroup.procs" "$ME"
    read_known_cgroups
    wo_alone=no
    while :; do
        wo_line=''
        # Without main there are no ticks, so do not block on the FIFO.
        if [ "$wo_alone" = yes ]; then wait_without_main; else read -r wo_line <&7; fi
        case $wo_line in
        job\ *)
            # shellcheck disable=SC2086
            set -- $wo_line
            [ "$2" -gt "$WORKER_FLOOR" ] || continue
            set_clear KILLED
            TALLY='' ON_BATCH='' wo_job=$2
            case $3 in
            kill) TALLY=$DIR/killed && read_killed_pids "$TALLY" ;;
            end) TALLY=$DIR/ended && read_killed_pids "$TALLY" ;;
            watch | prove) ON_BATCH=is_no_kill_waiting ;;
            esac
            is_dropped_job "$2" "$3" || { job "$3" "$4" "$2" >"$DIR/answer.$(($2 % 8))"; } 2>/dev/null
            notify_main "$2"
            ;;
        esac
        worker_watch
    done
}

# wait_without_main: sleep briefly. A shell that cannot sleep execs the late-start loop in one that can, or exits. It
# never spins.
wait_without_main() {
    if can_wait; then
        pause 0.5
        return 0
    fi
    now
    [ "$NOW" -ge "$DEADLINE" ] ||
        exec_shell_with_timeout "$DIR/kill.sh" --late "$RUN" "$(((DEADLINE - NOW + 99) / 100))"
    exit 4
}

# pulse -> LINE: when main was last active. A partly written value lacks the final dot and counts as current. A
# byte-wise shell can also mix two values into one that looks 10 s or more old, so an old value counts only if it is
# read twice.
pulse() {
    line "$DIR/pulse"
    case $LINE in *[0-9]\ .) LINE=${LINE% .} ;; *) LINE=$NOW ;; esac
    case $LINE in *[!0-9]*) LINE=$NOW ;; esac
    [ $((NOW - LINE)) -ge 200 ] || return 0
    pu_old=$LINE
    line "$DIR/pulse"
    if [ "$LINE" = "$pu_old ." ]; then LINE=$pu_old; else LINE=$NOW; fi
}

# worker_watch: take over if main has died or hangs (blocked channel, SIGSTOP) and so cannot see its deadline or a
# tombstone.
worker_watch() {
    now
    if [ "$wo_alone" = no ]; then
        pulse
        is_main_alive && [ $((NOW - LINE)) -lt 500 ] && return 0
        wo_alone=yes wo_next=0
        put "$DIR/proof" ''
        tombstone watcher
    fi
    # Keep killing until a scan has started at or after the deadline. If main resumes, it finds the tombstone.
    if [ "$NOW" -ge "$wo_next" ]; then
        set_clear KILLED
        ANSWER=$DIR/worker wo_scanned=$NOW
        # Backdate the command, because no caller waits for an early report.
        supervise_job kill $((NOW - 25)) /dev/null >/dev/null 2>&1
        now
        wo_next=$((NOW + 500))
        [ "$wo_scanned" -ge "$DEADLINE" ] || [ "$wo_next" -le "$DEADLINE" ] || wo_next=$DEADLINE
    fi
    is_main_alive || [ "$wo_scanned" -lt "$DEADLINE" ] || exit 0
    is_main_alive && pulse && [ $((NOW - LINE)) -lt 200 ] && wo_alone=no
    return 0
}
