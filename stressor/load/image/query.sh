# shellcheck shell=sh disable=SC2154 # set by the caller or by runtime.sh
# Report whether the runtime has the image, and the free space of its store. Follows runtime.sh.
# With `read_tools` set, also run the image's tools to print their versions, unless its ID is among the arguments.

print_image_id() {
    if [ "$runtime" = containerd ]; then
        listed=$(run_client images ls "name==\"$image\"") || return 1
        printf '%s\n' "$listed" | awk -v name="$image" '$1 == name { print $3 }'
    else
        # `inspect` fails in the same way for a missing image and for a runtime that is down.
        run_client images --quiet >/dev/null || return 1
        run_client image inspect --format '{{.Id}}' "$image" 2>/dev/null || true
    fi
}

print_platforms() {
    if [ "$runtime" = containerd ]; then
        run_client images ls "name==\"$image\"" | awk -v name="$image" '$1 == name && $6 ~ /\// { print "platforms=" $6 }'
    else
        run_client image inspect --format 'platforms=linux/{{.Architecture}}' "$image" 2>/dev/null | grep ^platforms=
    fi
}

print_tool_versions() {
    # shellcheck disable=SC2016 # expanded in the container
    script='for t in fio stress-ng iperf3 $(command -v vegeta); do
        echo "${t##*/}=$(timeout 5 $t --version 2>/dev/null | head -n 1)"; done'
    if [ "$runtime" = containerd ]; then
        # ctr 1.6 has no --user, and takes the image's user.
        set --
        if run_client run --help | grep -Eq -e '^ *--user[ ,]'; then set -- --user 65534:65534; fi
        run_client run --rm --read-only "$@" "$image" "stressor-versions-$$" /bin/sh -c "$script"
    else
        run_client run --rm --read-only --user 65534:65534 --pull=never --network=none --entrypoint=/bin/sh \
            "$image" -c "$script"
    fi
}

echo "stressor-facts image"
echo "machine=$(uname -m)"
echo "last_abort=$(print_last_abort)"
if ! find_client; then
    echo "error=$problem"
elif ! id=$(print_image_id); then
    echo "error=the container runtime ($runtime) did not list its images"
else
    echo "id=$id"
    if [ -z "$id" ]; then
        df -Pk "$(print_store_dir)" | awk 'NR == 2 { print "total_kib=" $2; print "free_kib=" $4 }'
    else
        print_platforms
    fi
    case " $* " in *" $id "*) read_tools='' ;; esac
    if [ -n "$id" ] && [ -n "$read_tools" ]; then
        # The versions go to stdout, and the runtime's last line of errors follows them.
        { print_tool_versions </dev/null 2>&1 >&3 | sed -n '$s/^/start_error=/p'; } 3>&1
    fi
fi
echo "end image"
