# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# The resident guard. Its six processes monitor each other, because any of them can hang:
#   main     reads events from a FIFO, answers the client and kills known cgroups. After arming it uses only
#            builtins, so a full process table or a hung disk cannot stop it.
#   reader   turns client lines and end of input into events.
#   tickers  send one event a second: two to main, half a second apart, and one to the worker. They replace read
#            timeouts, because busybox drops a partly read line on timeout, and that line could be the kill.
#   worker   scans /proc, which can block forever, and kills the load itself if main dies or hangs.

# say TEXT: send one line to the client, ignoring a dead channel.
say() {
    echo "$1" 2>/dev/null
}

# is_main_alive: for main's children, which get another parent when it exits. This reads a tenth of what pstat would.
is_main_alive() {
    read_parent self && [ "$P_PPID" = "$MAIN" ]
}

reader() {
    trap - EXIT TERM
    exec >/dev/null
    write_only
    re_line=''
    while IFS= read -r re_line || [ -n "$re_line" ]; do
        [ "${#re_line}" -le 2000 ] || re_line='0 too-long'
        printf 'c %s\n' "$re_line" >&8 || exit 1
        re_line=''
    done <&3
    echo e >&8
}

# ticker FIRST_S FD: send ticks to main (FD 8) or the worker (FD 7). Never to both: a hung main fills its FIFO, and a
# ticker blocked there could not wake the worker.
# A ticker's exit trips the guard. It reports the exit if it can (dash exits if it cannot fork `sleep`). Otherwise main
# notices at the other ticker's next event.
ticker() {
    exec 3<&- >/dev/null
    write_only
    trap 'echo t >&7; echo x >&8' EXIT
    ti_wait='sleep'
    [ "$READ_T" = no ] || ti_wait=pause
    "$ti_wait" "$1"
    while is_main_alive; do
        echo t >&"$2"
        "$ti_wait" 1 || break
    done
}

# execute_kill SEQ REASON [hold]: handle the kill command. Known cgroups are killed before anything else.
execute_kill() {
    now
    ex_from=$NOW
    set_clear KILLED
    IS_SCAN_HELD=no
    # A running scan may have recorded more.
    [ -z "$QUEUE" ] || read_known_cgroups
    kill_known
    put "$DIR/proof" ''
    tombstone "$2"
    [ -n "$TRIPPED" ] || TRIPPED=$2
    KILLED_AT=$ex_from
    # The run's command often follows a trip. `stressor abort` must still be able to count what the trip killed.
    { while read -r ex_pid; do echo "$ex_pid"; done <"$DIR/killed" >>"$DIR/earlier.killed"; } 2>/dev/null
    save_killed_pids "$DIR/killed"
    # The scan never waits if the recorded cgroups had no load, or if the worker is still looking for some.
    if [ "${3:-}" = hold ] && [ -s "$DIR/killed" ] && [ -z "$QUEUE" ]; then
        IS_SCAN_HELD=yes REPORT_AT=$((ex_from + 100)) REPORT_SEQ=$1 REPORT_ORDERED=$ex_from
        say '! kill-sent'
    else
        queue_job kill "$1" "$ex_from"
    fi
    schedule_late_scan
}

# end_step SEQ STEP: kill the load without a tombstone, so that the run may start another step.
# Unlike a kill, this is never retried here: a retry could hit the next step. The client repeats it instead.
end_step() {
    case $2 in '' | *[!0-9]*)
        say "$1 err end usage"
        return 0
        ;;
    esac
    if [ -n "$TRIPPED" ]; then
        say "$1 err end tripped $TRIPPED"
        return 0
    fi
    say "$1 ok end"
    [ "$2" = "$ENDED_STEP" ] || put "$DIR/ended" ''
    ENDED_STEP=$2
    set_clear KILLED
    # A running scan may have recorded more.
    [ -z "$QUEUE" ] || read_known_cgroups
    TALLY=$DIR/ended es_ordered=$NOW
    # Dozens of pods can take seconds, and the run stops if main is silent for 3 s. The worker's job kills the rest.
    kill_known $((NOW + 30))
    TALLY=''
    request_scan end "$1" "$es_ordered"
}

# release_scan: start the scan of a held kill. Without the client's request, check_watchers does so within 1.5 s.
release_scan() {
    [ "$IS_SCAN_HELD" = no ] || continue_kill
}

continue_kill() {
    REPORT_AT='' IS_SCAN_HELD=no
    queue_job kill "$REPORT_SEQ" "$REPORT_ORDERED"
}

# schedule_late_scan -> NEXT_LATE: in 5 s, or at the deadline if that is sooner. Empty once the deadline has passed.
schedule_late_scan() {
    NEXT_LATE=$((NOW + 500))
    [ "$NEXT_LATE" -le "$DEADLINE" ] || NEXT_LATE=$DEADLINE
    [ "$NOW" -lt "$DEADLINE" ] || NEXT_LATE=''
}

# trip REASON: kill on the guard's own decision, then report it. A tombstone's reason shows who wrote it.
trip() {
    [ -z "$TRIPPED" ] || return 0
    TRIPPED=$1
    execute_kill 0 "$1"
    if [ "$1" = tombstone ] && line "$DIR/tombstone"; then
        token "$LINE"
        say "! before $TOKEN"
    fi
    say "! tripped $1"
}

# check_timeouts: runs before each event is handled, so that a late heartbeat cannot prevent a trip.
check_timeouts() {
    now
    [ -z "$TRIPPED" ] || return 0
    if [ "$NOW" -ge "$DEADLINE" ]; then
        trip deadline
    elif [ -e "$DIR/tombstone" ]; then
        trip tombstone
    elif [ $((NOW - BEAT_AT)) -gt "$BEAT" ]; then
        trip beat
    fi
}

# check_watchers: check the other processes and run periodic work. Client lines come first, because each process check
# costs busybox 600 system calls. After a client line, this runs only if ticks have stopped.
check_watchers() {
    NEXT_CHECK=$((NOW + 60))
    put "$DIR/pulse" "$NOW ."
    replace_stuck_worker
    if [ "$WORKER" = 0 ] && can_fork; then start_worker; fi
    if [ -z "$TRIPPED" ]; then
        if ! { is_child_alive "$TICKER_A" && is_child_alive "$TICKER_B" && is_child_alive "$TICKER_C"; }; then
            trip watcher
        elif ! is_child_alive "$READER" && [ "$EVENT" != e ]; then
            # Its last event, probably end of input, may still be in the FIFO.
            READER_GONE=$((READER_GONE + 1))
            [ "$READER_GONE" -lt 3 ] || trip eof
        elif [ "$WORKER" != 0 ] && ! is_child_alive "$WORKER"; then
            WORKER=0
            trip watcher
        elif is_etcd_overdue; then
            trip "$WHY"
        fi
        return 0
    fi
    [ "$WORKER" = 0 ] || is_child_alive "$WORKER" || WORKER=0
    if [ -n "$REPORT_AT" ] && [ "$NOW" -ge "$REPORT_AT" ]; then continue_kill; fi
    if [ -n "$NEXT_LATE" ] && [ "$NOW" -ge "$NEXT_LATE" ] && [ -z "$QUEUE" ]; then
        schedule_late_scan
        queue_job late 0
    fi
}

beat() {
    if [ -n "$TRIPPED" ]; then
        say "$1 err beat tripped $TRIPPED"
    else
        BEAT_AT=$NOW
        say "$1 ok beat"
    fi
}

end_children() {
    end_scan "$WORKER"
    for en_pid in "$READER" "$TICKER_A" "$TICKER_B" "$TICKER_C" "$ETCD_READER"; do
        is_child_alive "$en_pid" && { kill -9 "$en_pid"; } 2>/dev/null
    done
    thaw_recorded "$DIR/frozen"
}

# quit SEQ: exit. After a kill, the late-start loop takes over until the deadline, because a returning kubelet may start
# old load. After a normal end, cleanup has already removed the tombstone.
quit() {
    trap - EXIT
    end_children
    if [ -e "$DIR/tombstone" ]; then
        # Do this first, or the loop would inherit the guard's cgroup.
        restore_priority
        LATE_MIN=''
        ensure_late_loop
        say "$1 ok quit late_s=$LATE_S"
    else
        say "$1 ok quit"
    fi
    clean_up_run
    exit 0
}

# handle_command LINE: handle one client command while armed.
handle_command() {
    # shellcheck disable=SC2086
    set -- $1
    case ${1:-x} in *[!0-9]*) return 0 ;; esac
    case ${2:-} in
    beat) beat "$1" ;;
    sample) sample "$1" ;;
    watch) say "$1 ok watch" && request_scan watch "$1" ;;
    prove) say "$1 ok prove" && release_scan && request_scan prove "$1" ;;
    scan) say "$1 ok scan" && release_scan ;;
    kill)
        say "$1 ok kill"
        token "${3:-unknown}"
        REPORT_AT=''
        execute_kill "$1" "$TOKEN" "${4:-}"
        ;;
    end) end_step "$1" "${3:-}" ;;
    quit) quit "$1" ;;
    arm) say "$1 err arm armed" ;;
    *)
        token "${2:-}"
        say "$1 err $TOKEN usage"
        ;;
    esac
}

# handle_channel_loss: the channel closed. Kill the load, and keep killing late-starting load until the deadline.
handle_channel_loss() {
    GONE=yes
    exec 3<&- >/dev/null
    trip eof
}

# on_guard_exit: kill the load if the shell exits unexpectedly, for example after a failed fork.
on_guard_exit() {
    trap '' EXIT HUP PIPE INT TERM
    unfreeze
    kill_known
    put "$DIR/proof" ''
    tombstone guard-exit
    say "! tripped guard-exit"
    say "! proof 0 state=UNVERIFIED stopped=0 scans=0 took_ms=0 detail=guard-exit"
}

# is_work_finished: true after the deadline if no job is pending. A worker that cannot be replaced gets 30 s more.
is_work_finished() {
    # Like the late-start loop, end once cleanup has removed the directory. No scan can run without it.
    [ -d "$DIR" ] || return 0
    [ "$NOW" -ge "$DEADLINE" ] || return 1
    [ -z "$QUEUE$REPORT_AT$NEXT_LATE" ] || [ "$NOW" -ge $((DEADLINE + 3000)) ]
}

guard_loop() {
    while :; do
        IFS= read -r EVENT <&8
        check_timeouts
        case $EVENT in c\ *) handle_command "${EVENT#c }" ;; *) NEXT_CHECK=0 ;; esac
        [ "$NOW" -lt "$NEXT_CHECK" ] || check_watchers
        case $EVENT in
        r\ *) forward_job_result "${EVENT#r }" ;;
        x*) trip watcher ;;
        o*) ETCD_AT=$NOW ;;
        m\ *)
            token "${EVENT#m }"
            trip "$TOKEN"
            ;;
        t*) watch_limits ;;
        e*) handle_channel_loss ;;
        esac
        if [ "$GONE" = yes ] && is_work_finished; then
            trap - EXIT
            end_children
            clean_up_run
            exit 0
        fi
    done
}

guard_main() {
    exec 3<&0 </dev/null
    trap '' HUP PIPE INT
    await_arm
    exec 2>/dev/null
    trap on_guard_exit EXIT
    trap 'exit 1' TERM
    MAIN=$ME MAIN_START=$ME_START
    start_worker
    ticker 0.5 8 &
    TICKER_A=$!
    ticker 1 8 &
    TICKER_B=$!
    ticker 1 7 &
    TICKER_C=$!
    reader &
    READER=$!
    ETCD_READER=0
    if [ -n "$ETCD_LIMIT" ]; then
        etcd_reader "$ETCD_LIMIT" &
        ETCD_READER=$!
    fi
    exec 3<&-
    raise_priority
    # Startup time does not count towards the heartbeat or etcd timeouts.
    now
    BEAT_AT=$NOW ETCD_AT=$NOW
    put "$DIR/pulse" "$NOW ."
    # Reply only now that all processes are running.
    say "$ARM_SEQ ok arm $FACTS sched=$SCHED sshd=$SSHD$LIMIT_FACTS"
    guard_loop
}
