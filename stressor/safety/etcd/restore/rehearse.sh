# shellcheck shell=sh
# Restore the snapshot $2 in the private directory $1, start a temporary etcd on it, and print its revision and key
# count. $3 to $5 are etcd, etcdctl and etcdutl, and $6 is an option for the restore. The sockets are files in that
# directory, and there is no TCP port.
folder=$1 server=''
cd "$folder" || exit 1
umask 077
# The directory holds every Secret, so it also goes away when stressor is killed.
trap '[ -z "$server" ] || { kill -KILL "$server"; wait "$server"; } 2>/dev/null; rm -rf -- "$folder"' EXIT
trap 'exit 1' HUP INT PIPE TERM
peer=unix://peer:0 client=unix://client:0
"$5" snapshot restore "$2" "$6" --data-dir=data --name=rehearsal --initial-cluster="rehearsal=$peer" \
    --initial-advertise-peer-urls="$peer" >log 2>&1 || { tail -n 3 log >&2; exit 1; }
"$3" --name=rehearsal --data-dir=data --listen-peer-urls="$peer" --listen-client-urls="$client" \
    --advertise-client-urls="$client" --quota-backend-bytes=-1 >log 2>&1 &
server=$! attempts=0
# Short attempts, so that an etcd that has exited is noticed at once. A large database opens within the 30 minutes.
until "$4" --endpoints="$client" --command-timeout=1s get health >/dev/null 2>errors; do
    if ! kill -0 "$server" 2>/dev/null; then
        # A stack trace follows the reason.
        reason=$(grep -Ei -m 1 '"level":"(fatal|panic)"|^(panic|fatal error): ' log || tail -n 1 log)
        echo "etcd exited: ${reason#*'"msg":'}" >&2
        exit 1
    fi
    attempts=$((attempts + 1))
    [ "$attempts" -lt 1500 ] || { tail -n 1 errors >&2; exit 1; }
    sleep 0.2
done
"$4" --endpoints="$client" --command-timeout=30m get '' --from-key --limit=1 --keys-only -w json
