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
