"""The shell script of a generator pod. It is constant: all values arrive as arguments.

Reads and writes have one vegeta each, so that each gets its own report. The token goes through pipes, so that no
command line shows it. For the label and the selector, see `kube.job.PROBE_EXTRA_LABEL`.

A write is a server-side apply, which creates a missing ConfigMap and otherwise updates it. Each has a new value,
because the API server does not store an unchanged object. The writes take turns on `objects` ConfigMaps. Each pod
of an Indexed Job has its own, because concurrent writes to one object conflict.

vegeta reads a request's body from a file. The files are in memory, because the pod's volume may share a disk with etcd.
A file is reused after 900 writes: more than the pipe to vegeta holds, and few enough for /dev/shm with 64 KiB pages.

With -lazy, vegeta takes its reads from an endless stream too. The token is then read again for every round, because
the kubelet replaces it before it expires.

A step that writes lists the namespace's one ResourceQuota. A list of its ConfigMaps would grow with the rate.
"""

GENERATOR_SCRIPT = r"""set -euf
servers=$1 lists=$2 buckets=$3 cores=$4 read_options=$5 write_options=$6 objects=$7 write_percent=$8
shift 8
account=/var/run/secrets/kubernetes.io/serviceaccount
token=$(cat $account/token)
path=/api/v1/namespaces/$(cat $account/namespace)

print_request() {
    printf '%s %s\nAuthorization: Bearer %s\nUser-Agent: stressor\n' "$1" "$2" "$token"
}

print_reads() {
    for number in $(seq 100); do
        target=configmaps/kube-root-ca.crt
        [ $((number * lists % 100)) -ge "$lists" ] || target=$1
        for server in $servers; do
            print_request GET "$server$path/$target"
            echo
        done
    done
}

stream_reads() {
    case $read_options in -lazy*) ;; *) print_reads "$1"; return ;; esac
    while true; do
        print_reads "$1"
        token=$(cat $account/token)
    done
}

print_config_map() {
    printf '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"%s",' "$1"
    printf '"labels":{"stressor.dev/probe-extra":"true"}},"data":{"value":"%s"}}' "$2"
}

print_writes() {
    started=$(date +%s%N) count=0 first=$((${JOB_COMPLETION_INDEX:-0} * objects))
    while true; do
        for server in $servers; do
            name=stressor-load-$((first + count % objects)) body=$folder/$((count % 900))
            print_config_map "$name" "$started-$count" >"$body"
            print_request PATCH "$server$path/configmaps/$name?fieldManager=stressor&force=true"
            printf 'Content-Type: application/apply-patch+yaml\n@%s\n\n' "$body"
            count=$((count + 1))
            [ $((count % 100)) -ne 0 ] || token=$(cat $account/token)
        done
    done
}

send_requests() {
    vegeta -cpus="$cores" attack -root-certs=$account/ca.crt "$@" | vegeta report -type=json -buckets="$buckets"
}

if [ "$objects" -eq 0 ]; then
    stream_reads 'configmaps?limit=500&labelSelector=%21stressor.dev%2Fprobe-extra' | send_requests $read_options "$@"
    exit
fi
folder=$(mktemp -d /dev/shm/stressor.XXXXXX)
print_writes | send_requests -lazy $write_options "$@" >"$folder/report" &
stream_reads resourcequotas | send_requests $read_options "$@"
wait $!
printf '{"percent":%s,"writes":%s}\n' "$write_percent" "$(cat "$folder/report")"
"""

RISE_SCRIPT = r"""set -euf
generator=$1 rise_s=$2 rises=$3 servers=$4 lists=$5 buckets=$6 cores=$7 read_options=$8 write_options=$9
shift 9
generate() { sh -c "$generator" "$0" "$servers" "$lists" "$buckets" "$cores" "$@"; }
total_s=0 IFS=';'
for rise in $rises; do
    generate "${rise%,*}" "${rise#*,}" "$@" -duration="${rise_s}s" >/dev/null
    total_s=$((total_s + rise_s))
done
generate "$read_options" "$write_options" "$@"
printf '{"rise_s":%s}\n' "$total_s"
"""
"""Runs the generator at each of some lower rates first. Only the last rate is reported. vegeta takes the last of two
durations."""
