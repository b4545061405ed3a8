# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# shellcheck disable=SC2015 # "A and B, else C" is meant
# Protects the guard and its sshd session from the OOM killer and from CPU starvation. Applied during arming.

# sshd_parents -> SSHDS: "PID:START" of this session's sshd ancestors. The topmost is the shared listener and is left
# out, unless it is the only one (the listener has exited).
sshd_parents() {
    SSHDS='' sp_pid=$ME sp_left=16 sp_chain=''
    while [ "$sp_left" -gt 0 ] && pstat "/proc/$sp_pid" && [ "$P_PPID" -gt 1 ]; do
        sp_left=$((sp_left - 1)) sp_pid=$P_PPID
        pstat "/proc/$sp_pid" || break
        case $P_COMM in
        sshd | sshd-session) sp_chain="$sp_chain $sp_pid:$P_START" ;;
        *) [ -z "$sp_chain" ] || break ;;
        esac
    done
    # shellcheck disable=SC2086
    set -- $sp_chain
    while [ "$#" -gt 1 ]; do
        SSHDS="$SSHDS $1"
        shift
    done
    [ -n "$SSHDS" ] || SSHDS=${1:-}
}

# protect_from_oom -> OOM, SSHD: ok or refused. SSHD is none if there is no sshd ancestor.
protect_from_oom() {
    OOM=refused SSHD=none
    sshd_parents
    put "/proc/$ME/oom_score_adj" -1000 && OOM=ok
    for se_entry in $SSHDS; do
        [ "$SSHD" != none ] || SSHD=ok
        put "/proc/${se_entry%%:*}/oom_score_adj" -1000 || SSHD=refused
    done
}

# raise_priority -> SCHED: let the guard run ahead of the load. Use SCHED_FIFO if the kill is one write to cgroup.kill.
# With the freezer's busy loop that would starve the dying processes (51 ms against 24 ms), so use a cgroup with the
# maximum CPU weight. Forks.
raise_priority() {
    SCHED='' WEIGHT_DIR='' MOVED=''
    if [ "$KILL_BY" = cgroup.kill ]; then
        set_fifo_priority && raise_worker_weight && return 0
        pr_why=$SCHED
    else
        pr_why=busy-kill
    fi
    raise_cpu_weight || SCHED=refused:$pr_why,$SCHED
}

# set_fifo_priority: set the lowest SCHED_FIFO priority with reset-on-fork, so that scans and other children do not
# inherit it. busybox chrt lacks that flag and is not used.
set_fifo_priority() {
    SCHED=no-chrt
    command -v chrt >/dev/null 2>&1 || return 1
    SCHED=fifo-eperm
    for ff_pid in "$MAIN" "$READER" "$TICKER_A" "$TICKER_B" "$TICKER_C"; do
        # shellcheck disable=SC2086
        $LIMIT chrt -R -f -p 1 "$ff_pid" >/dev/null 2>&1 || return 1
    done
    SCHED=fifo
    for ff_entry in $SSHDS; do
        # shellcheck disable=SC2086
        $LIMIT chrt -R -f -p 1 "${ff_entry%%:*}" >/dev/null 2>&1 || SCHED=fifo:self
    done
}

# raise_worker_weight: the worker's long scans must not run at real-time priority, but in the login's cgroup they would
# get almost no CPU beside the pods. A failure is reported in SCHED.
raise_worker_weight() {
    cpu_cgroup && create_weight_cgroup && put "$WEIGHT_DIR/cgroup.procs" "$WORKER" || SCHED=$SCHED:unweighted-scans
}

# create_weight_cgroup -> WEIGHT_DIR
create_weight_cgroup() {
    WEIGHT_DIR=$WEIGHT_MNT/stressor-guard
    { mkdir -p "$WEIGHT_DIR"; } 2>/dev/null && put "$WEIGHT_DIR/$WEIGHT_FILE" "$WEIGHT_TOP"
}

# raise_cpu_weight: move the guard to the host's maximum-weight cgroup. sshd moves only on v1: on v2 it would leave its
# login scope, which would then end.
raise_cpu_weight() {
    SCHED=no-cpu-cgroup
    cpu_cgroup || return 1
    SCHED=weight-refused
    create_weight_cgroup || return 1
    we_all="$READER: $TICKER_A: $TICKER_B: $TICKER_C: $WORKER: $ETCD_READER: $MAIN:$MAIN_START"
    SCHED=weight
    if [ "$WEIGHT_FILE" = cpu.shares ]; then we_all="$SSHDS $we_all"; else SCHED=weight:self; fi
    for we_entry in $we_all; do
        we_pid=${we_entry%%:*}
        [ "$we_pid" != 0 ] || continue
        weight_path "/proc/$we_pid"
        put "$WEIGHT_DIR/cgroup.procs" "$we_pid" || {
            SCHED=weight-refused
            restore_priority
            return 1
        }
        [ "$we_entry" = "$we_pid:" ] || MOVED="$MOVED $we_entry:$W_PATH"
    done
}

# restore_priority: undo `raise_priority`. Forks.
restore_priority() {
    if [ "${SCHED%%:*}" = fifo ] && can_fork; then
        for gb_entry in $SSHDS; do
            is_same_process "/proc/${gb_entry%%:*}" "${gb_entry##*:}" || continue
            # shellcheck disable=SC2086
            $LIMIT chrt -o -p 0 "${gb_entry%%:*}" >/dev/null 2>&1
        done
    fi
    [ -n "${WEIGHT_DIR:-}" ] || return 0
    for gb_entry in $MOVED; do
        gb_pid=${gb_entry%%:*} gb_rest=${gb_entry#*:}
        is_same_process "/proc/$gb_pid" "${gb_rest%%:*}" || continue
        put "$WEIGHT_MNT${gb_rest#*:}/cgroup.procs" "$gb_pid" || put "$WEIGHT_MNT/cgroup.procs" "$gb_pid"
    done
    # Killed children may still be exiting. Another guard's processes keep the cgroup in place.
    gb_left=10
    while [ "$gb_left" -gt 0 ] && [ -d "$WEIGHT_DIR" ] && can_fork; do
        { rmdir "$WEIGHT_DIR"; } 2>/dev/null && break
        pause 0.05
        gb_left=$((gb_left - 1))
    done
    WEIGHT_DIR=''
}
