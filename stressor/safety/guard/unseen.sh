# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# Load that the marks do not cover. A run reports it in a one-shot kill, and the run's directory keeps it for later
# scans: `pods` lists pod UIDs, and `report_unverified` is the uptime until which a clean scan is not proof. Builtins
# only.

# parse_unseen ARG... -> POD_UIDS, UNVERIFIED_FOR (centiseconds). An invalid argument never stops the
# kill: it sets BAD_UNSEEN, and the host is then not called clean.
parse_unseen() {
    for pu_arg in "$@"; do
        case $pu_arg in
        pod=*[!0-9a-f-]* | pod=*-*-*-*-*-*) BAD_UNSEEN=yes ;;
        pod=????????-????-????-????-????????????) POD_UIDS="$POD_UIDS ${pu_arg#*=}" ;;
        unverified=*) if parse_centiseconds "${pu_arg#*=}"; then UNVERIFIED_FOR=$CENTIS; else BAD_UNSEEN=yes; fi ;;
        run=*:*) parse_named_run "${pu_arg#*=}" || BAD_UNSEEN=yes ;;
        *) BAD_UNSEEN=yes ;;
        esac
    done
}

# store_unseen: write what parse_unseen read into the run's folder.
store_unseen() {
    read_pods
    for su_uid in $POD_UIDS; do
        case "$PODS " in *" $su_uid "*) continue ;; esac
        { echo "$su_uid" >>"$DIR/pods"; } 2>/dev/null || BAD_UNSEEN=yes
    done
    now
    [ -z "$UNVERIFIED_FOR" ] || put "$DIR/unverified" "$((NOW + UNVERIFIED_FOR))" || BAD_UNSEEN=yes
}

# read_pods -> PODS: the stored pod UIDs. A torn line would match other pods, and is skipped.
read_pods() {
    PODS=''
    list_run_files pods
    for rp_file in $RUN_FILES; do
        [ -e "$rp_file" ] || continue
        { while read -r rp_uid; do
            case $rp_uid in ????????-????-????-????-????????????) PODS="$PODS $rp_uid" ;; esac
        done <"$rp_file"; } 2>/dev/null
    done
}

# is_stored_pod PATHS: true if any component of these cgroup paths names a UID in PODS. A node that is itself a
# container has other "pod" components above those of its pods. The kubelet writes the UID with hyphens (cgroupfs
# driver) or underscores (systemd driver).
is_stored_pod() {
    ip_rest=$1
    while :; do
        case $ip_rest in *[/-]pod*) ip_rest=${ip_rest#*[/-]pod} ;; *) return 1 ;; esac
        ip_uid=${ip_rest%%[!0-9a-f_-]*}
        while :; do
            case $ip_uid in *_*) ip_uid=${ip_uid%%_*}-${ip_uid#*_} ;; *) break ;; esac
        done
        case "$PODS " in *" $ip_uid "*) return 0 ;; esac
    done
}

# has_unseen_load: true if load that scans cannot find may be running, or if the file is unreadable.
has_unseen_load() {
    [ "${BAD_UNSEEN:-no}" = no ] || return 0
    list_run_files unverified
    for hu_file in $RUN_FILES; do
        [ -e "$hu_file" ] || continue
        line "$hu_file"
        case $LINE in '' | *[!0-9]*) return 0 ;; esac
        [ "$LINE" -le "$NOW" ] || return 0
    done
    return 1
}
