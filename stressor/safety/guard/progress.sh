# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# Tells a slow scan from a hung one. A scan advances while its shell or its grep uses CPU time or waits for a CPU. To
# restart such a scan would only repeat its work.

# begin_observing STARTED: observe a scan that was requested at this uptime.
begin_observing() {
    SCAN_STARTED=$1 ADVANCED_AT=$1 ANNOUNCED_AT=$1 SCAN_CPU=''
}

# list_children PID -> CHILDREN. Empty on a kernel without CONFIG_PROC_CHILDREN: a grep then counts when it has ended.
list_children() {
    line "/proc/$1/task/$1/children"
    CHILDREN=$LINE
}

# observe_scan PID -> ADVANCED_AT
observe_scan() {
    os_cpu='' os_has_advanced=no
    list_children "$1"
    for os_pid in "$1" $CHILDREN; do
        is_alive "/proc/$os_pid" || continue
        os_cpu="$os_cpu $P_CPU"
        [ "$P_STATE" != R ] || os_has_advanced=yes
    done
    [ "$os_cpu" = "${SCAN_CPU:-$os_cpu}" ] || os_has_advanced=yes
    SCAN_CPU=$os_cpu
    [ "$os_has_advanced" = yes ] || return 0
    ADVANCED_AT=$NOW
    announce_progress
}

# announce_progress: ask the client to keep waiting, at most once a second.
announce_progress() {
    [ $((NOW - ANNOUNCED_AT)) -ge 100 ] || return 0
    ANNOUNCED_AT=$NOW
    echo '! scanning' 2>/dev/null
    return 0
}

# is_scan_overdue -> OVERDUE_WHY: true after 2 s without an advance, or 30 s in all (SCAN_LIMIT_S in script.py).
is_scan_overdue() {
    OVERDUE_WHY=no-scan-answer
    [ $((NOW - ADVANCED_AT)) -lt 200 ] || return 0
    OVERDUE_WHY=scan-too-slow
    [ $((NOW - SCAN_STARTED)) -ge 3000 ]
}

# end_scan PID: kill a scanning child and its grep, which would otherwise stay blocked.
end_scan() {
    is_child_alive "$1" || return 0
    list_children "$1"
    # shellcheck disable=SC2086
    { kill -9 "$1" $CHILDREN; } 2>/dev/null
}

# wait_for_scan PID: wait for a scanning child as long as it advances. False if it is overdue.
wait_for_scan() {
    now
    begin_observing "$NOW"
    ws_observed_at=$NOW
    while is_child_alive "$1"; do
        pause 0.05
        now
        [ $((NOW - ws_observed_at)) -ge 25 ] || continue
        ws_observed_at=$NOW
        observe_scan "$1"
        is_scan_overdue && return 1
    done
    return 0
}

# announce_own_progress: between the batches of a scan that runs in this shell. Descriptor 6 is the client.
announce_own_progress() {
    now
    announce_progress >&6
    return 0
}

# supervise_job WHAT ORDERED OUTPUT: run a job in a child, because it may hang, or in this shell if it cannot fork. False
# if the child was overdue. The child keeps its state in files whose names start with $ANSWER.
supervise_job() {
    if ! can_fork; then
        now
        begin_observing "$NOW"
        ON_BATCH=announce_own_progress
        { job "$1" "$2" 6>&1 >"$3"; } 2>/dev/null
        ON_BATCH=''
        return 0
    fi
    (
        trap unfreeze EXIT
        identify_self
        TALLY=$ANSWER.killed FROZEN_FILE=$ANSWER.frozen ON_BATCH=''
        read_known_cgroups
        job "$1" "$2" >"$3"
    ) </dev/null >/dev/null 2>&1 &
    finish_child_job "$!"
}

# finish_child_job PID: wait for it, and add what it killed to KILLED. False if it was overdue.
finish_child_job() {
    fc_status=0
    if wait_for_scan "$1"; then
        # The child has exited, so this only frees the shell's job entry.
        wait "$1"
    elif put "$ANSWER" ''; then
        end_scan "$1"
        fc_status=1
    fi
    # If no file can be written, nothing records a frozen cgroup, so an overdue child was left to finish its kill.
    thaw_recorded "$ANSWER.frozen"
    read_killed_pids "$ANSWER.killed"
    return $fc_status
}
