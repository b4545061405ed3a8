# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# shellcheck disable=SC2015,SC2094 # "A and B, else C" is meant; the files are the kernel's
# What a scan leads to: the kill order, the watch report, the proof of death. Runs in a child of
# whoever talks to the outside, because a scan may block for ever.

# known_read: KNOWN ("KIND:DIR:BASE:START" each) from the run's folder, where scans note the cgroups
# that held load and were its alone, each with a marked process of its time.
known_read() {
    KNOWN=''
    { while read -r kr_entry; do
        case $kr_entry in v[12]:/*:/proc/*:*[0-9]) KNOWN="$KNOWN $kr_entry" ;; esac
    done <"$DIR/known"; } 2>/dev/null
    return 0
}

# remember ENTRY: at once, because whoever looks at hundreds of pods may be ended before he is through.
remember() {
    KNOWN="$KNOWN $1"
    { printf '%s\n' "$1" >>"$DIR/known"; } 2>/dev/null
}

# near BASE -> NEAR: look at BASE first, if it is among those that are known to be marked.
near() {
    case " $REPS " in *" $1 "*) NEAR=$1 ;; *) NEAR='' ;; esac
}

# learn: remember the cgroups of MARKED. -> CGROUPS, how many hold load now.
learn() {
    CGROUPS=0 PLACES='' le_seen=' '
    for le_entry in $MARKED; do
        cgroup_of "${le_entry%:*}" || continue
        case $le_seen in *" $CG "*) continue ;; esac
        le_seen="$le_seen$CG " CGROUPS=$((CGROUPS + 1))
        case "$KNOWN " in *":$CG:"*) continue ;; esac
        near "${le_entry%:*}"
        whole "$CG" && remember "$KIND:$CG:$le_entry"
    done
}

# split ENTRY -> KIND CG REP REP_START
split() {
    KIND=${1%%:*} REP_START=${1##*:}
    sp_rest=${1#*:}
    sp_rest=${sp_rest%:*}
    REP=/proc/${sp_rest##*:/proc/} CG=${sp_rest%:/proc/*}
}

# tally: a scan that hangs costs its shell, and must not cost the count of what that had killed.
tally() {
    [ -z "$TALLY" ] || put "$TALLY" "$KILLED"
}

# kill_known: the order that needs no scan and no fork, over the cgroups that are remembered.
kill_known() {
    REPS=''
    for kk_entry in $KNOWN; do
        split "$kk_entry"
        same "$REP" "$REP_START" && own_ns "$REP" && REPS="$REPS $REP"
    done
    for kk_entry in $KNOWN; do
        split "$kk_entry"
        near "$REP"
        [ -d "$CG" ] && kill_cgroup "$KIND" "$CG"
    done
    tally
    return 0
}

# strike: kill what the scan found.
strike() {
    PLACES='' STRUCK=' '
    for st_entry in $MARKED; do strike_one "$st_entry"; done
    tally
}

# strike_one ENTRY: kill the cgroup of a marked process, each once (STRUCK), and the process by itself
# where there is no cgroup to kill.
strike_one() {
    same "${1%:*}" "${1##*:}" || return 0
    if cgroup_of "${1%:*}"; then
        case $STRUCK in *" $CG "*) ;; *)
            STRUCK="$STRUCK$CG "
            near "${1%:*}"
            if whole "$CG"; then
                case "$KNOWN " in *":$CG:"*) ;; *) remember "$KIND:$CG:$1" ;; esac
            fi
            kill_cgroup "$KIND" "$CG" looked
            ;;
        esac
    fi
    shoot_one "${1%:*}" "${1##*:}"
}

# known_left -> LEFT: processes still in a remembered cgroup; BLIND=yes when a hierarchy is gone.
known_left() {
    LEFT='' BLIND=no
    for kl_entry in $KNOWN; do
        split "$kl_entry"
        case $KIND in v1) kl_mnt=$FREEZER_MNT ;; *) kl_mnt=$V2_MNT ;; esac
        [ -e "$kl_mnt/cgroup.procs" ] || BLIND=yes
        [ -d "$CG" ] || continue
        tree "$CG"
        for kl_pid in $PIDS; do
            # A foreign process that moved in since is not load; one without a namespace is dying.
            [ -e "/proc/$kl_pid/ns/mnt" ] && ! scope_named "$CG" && ! own_ns "/proc/$kl_pid" && continue
            LEFT="$LEFT $kl_pid"
        done
    done
}

# describe BASE: one survivor line in SURVIVORS, unless it is gone.
describe() {
    pstat "$1" || return 0
    case $P_STATE in Z | X | x) return 0 ;; esac
    pid_of "$1"
    case $DESCRIBED in *" $PID "*) return 0 ;; esac
    DESCRIBED="$DESCRIBED$PID " COUNT=$((COUNT + 1))
    [ "$COUNT" -le 32 ] || return 0
    token "$P_COMM"
    de_comm=$TOKEN de_state=$P_STATE de_age=$((NOW - P_START))
    line "$1/wchan"
    token "$LINE"
    printf 'survivor pid=%s comm=%s state=%s wchan=%s age_s=%s\n' "$PID" "$de_comm" "$de_state" \
        "$TOKEN" "$((de_age / 100))"
}

# describe_left PID: a process in a load cgroup; of a thread group without leader, its threads.
describe_left() {
    describe "/proc/$1"
    set +f
    for dl_task in "/proc/$1"/task/[0-9]*; do
        case $DESCRIBED in *" $1 "*) break ;; esac
        describe "$dl_task"
    done
    set -f
}

# prove KILL UNTIL: two whole-host scans at least 250 ms apart that find nothing, or what is left at
# UNTIL, by boot time in centiseconds. KILL yes strikes at what each scan finds. -> QUIET yes|no, and
# SCANNED, when the last scan began
prove() {
    pr_quiet='' QUIET=no
    while :; do
        now
        SCANNED=$NOW
        scan
        known_left
        now
        if [ -z "$MARKED$UNCLEAR$LEFT" ] && [ "$BLIND" = no ]; then
            [ -n "$pr_quiet" ] && { QUIET=yes && return 0; }
            pr_quiet=$NOW
            # One more than 25: the clock has whole centiseconds.
            while [ "$NOW" -lt $((pr_quiet + 26)) ]; do
                pause 0.26
                now
            done
            continue
        fi
        pr_quiet=''
        [ "$NOW" -ge "$2" ] && return 0
        [ "$1" = yes ] && { kill_known && strike; }
        pause 0.05
    done
}

# is_root: whoever else looks sees nothing of others' processes, and nothing seen is no proof then.
is_root() {
    while read -r ir_key lib_x ir_uid lib_x; do
        [ "$ir_key" != Uid: ] || break
    done </proc/self/status
    [ "$ir_uid" = 0 ]
}

# report ORDERED: survivor lines and the proof line, on stdout.
report() {
    now
    DESCRIBED=' ' COUNT=0
    for re_entry in $MARKED; do same "${re_entry%:*}" "${re_entry##*:}" && describe "${re_entry%:*}"; done
    for re_pid in $LEFT; do describe_left "$re_pid"; done
    re_killed=0
    for re_pid in $KILLED; do
        case $DESCRIBED in *" $re_pid "*) ;; *) re_killed=$((re_killed + 1)) ;; esac
    done
    re_detail=$HOW
    if [ "$QUIET" = yes ] && ! is_root; then
        re_state=UNVERIFIED re_detail=$HOW,not-root
    elif [ "$QUIET" = yes ] && has_unseen_load; then
        re_state=UNVERIFIED re_detail=$HOW,unseen-load
    elif [ "$QUIET" = yes ]; then
        re_state=CLEAN
        [ $re_killed -eq 0 ] || re_state=STOPPED
    elif [ "$COUNT" -gt 0 ]; then
        re_state=SURVIVORS re_detail=$HOW,left:$COUNT
    else
        re_state=UNVERIFIED re_detail=$HOW,unsettled
        for re_entry in $UNCLEAR; do
            pid_of "$re_entry"
            re_detail=$re_detail,unclear:${PID%%:*}
            [ "${#re_detail}" -lt 60 ] || break
        done
        [ "$BLIND" = no ] || re_detail=$HOW,cgroups-gone
    fi
    # A clean scan covers what existed when it began; survivors were alive until now.
    re_at=$NOW
    [ "$QUIET" = no ] || re_at=$SCANNED
    printf 'proof state=%s stopped=%s scans=2 took_ms=%s uptime_s=%s.%s%s detail=%s\n' "$re_state" \
        "$re_killed" "$(((NOW - $1) * 10))" "$((re_at / 100))" "$((re_at / 10 % 10))" "$((re_at % 10))" \
        "$re_detail"
}

# watch_report: what runs now, and remember where.
watch_report() {
    scan
    learn
    wa_pids=' ' wa_comms='' wa_n=0
    for wa_entry in $MARKED; do
        pid_of "${wa_entry%:*}"
        case $wa_pids in *" $PID "*) continue ;; esac
        wa_pids="$wa_pids$PID " wa_n=$((wa_n + 1))
        pstat "${wa_entry%:*}" && token "$P_COMM" || continue
        case ,$wa_comms, in *,"$TOKEN",*) ;; *)
            [ "${#wa_comms}" -gt 200 ] || wa_comms=${wa_comms:+$wa_comms,}$TOKEN
            ;;
        esac
    done
    printf 'watch processes=%s cgroups=%s comms=%s\n' "$wa_n" "$CGROUPS" "${wa_comms:--}"
}

# word_due ORDERED -> DUE: until when the kill that begins now goes on before it names what lives: to
# 250 ms after the order, then to 1 s, later for 0.5 s.
word_due() {
    now
    DUE=$((NOW + 50))
    [ "$NOW" -ge $(($1 + 95)) ] || DUE=$(($1 + 100))
    [ "$NOW" -ge $(($1 + 20)) ] || DUE=$(($1 + 25))
}

# job WHAT ORDERED [ID]: the answer on stdout, its last line "end", with the ID if there is one.
job() {
    jo_end="end${3:+ $3}"
    case $1 in
    watch) watch_report ;;
    prove)
        now
        prove no $((NOW + 30)) && report "$2"
        ;;
    kill)
        word_due "$2"
        STRIKE_EARLY=yes
        kill_known
        scan
        strike
        pause 0.05
        prove yes "$DUE" && report "$2"
        ;;
    late)
        STRIKE_EARLY=yes
        scan
        strike
        # shellcheck disable=SC2086
        set -- $KILLED
        printf 'late n=%s\n' "$#"
        ;;
    esac
    STRIKE_EARLY=no
    printf '%s\n' "$jo_end"
}
