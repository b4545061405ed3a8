# shellcheck shell=sh
# Query etcd with curl on its host. $1: metrics URL, $2: gateway URL (each may be empty), $3: read timeout in
# seconds, $4: the request for kube-system. Then (CA, certificate, key) triples, best first.
# The key never leaves the host.
metrics_url=$1 gateway=$2 read_timeout=$3 namespace_request=$4 end='
'
shift 4
while [ "$#" -gt 3 ] && ! { [ -r "$2" ] && [ -r "$3" ]; }; do shift 3; done
ca=$1 cert=$2 key=$3
[ -z "$cert" ] || printf 'ca=%s\ncert=%s\nkey=%s\n' "$ca" "$cert" "$key"

# get NAME LIMIT URL [BODY]: print the HTTP status, timings and exit code, and the relevant response lines.
get() {
    response=$(env -u http_proxy -u HTTP_PROXY -u https_proxy -u HTTPS_PROXY -u all_proxy -u ALL_PROXY \
        curl -q -g -sS --http1.1 --max-time "$2" -w '\n%{http_code} %{time_pretransfer} %{time_total}' \
        ${cert:+--cacert "$ca" --cert "$cert" --key "$key"} ${4:+-d "$4"} "$3" 2>/dev/null </dev/null)
    code=$?
    echo "$1=${response##*"$end"} $code"
    # A truncated response may end in a truncated number.
    [ "$code" -ne 0 ] || printf '%s\n' "${response%"$end"*}" | grep -E '^(etcd_|process_start|\{)' | sed "s/^/$1.body=/"
}

# sample NUMBER: read the counters and the status. Two samples show progress.
sample() {
    read -r up _ </proc/uptime
    echo "at$1=$up"
    [ -z "$metrics_url" ] || get "metrics$1" 3 "$metrics_url/metrics"
    [ -z "$gateway" ] || get "status$1" 3 "$gateway/v3/maintenance/status" '{}'
}

# read_through: a linearizable read. A fast error is retried once, because the leader may be changing.
read_through() {
    get linearizable "$read_timeout" "$gateway/v3/kv/range" '{"key":"AA=="}'
    case $code:${response##*"$end"} in 0:200*) return ;; 0:*) ;; *) return ;; esac
    sleep 1
    get linearizable "$read_timeout" "$gateway/v3/kv/range" '{"key":"AA=="}'
}

sample 1
if [ -n "$gateway" ]; then
    # Run in parallel: the output lines are short and do not interleave.
    get members 3 "$gateway/v3/cluster/member/list" '{}' &
    get serializable 3 "$gateway/v3/kv/range" '{"key":"AA==","serializable":true}' &
    read_through &
    wait
    # Its response is long, so it runs alone. $code is that of the status: a silent member is not asked.
    [ "$code" -ne 0 ] || get namespace 3 "$gateway/v3/kv/range" "$namespace_request"
elif [ -n "$metrics_url" ]; then
    get health "$read_timeout" "$metrics_url/health"
fi
sleep 5
sample 2
