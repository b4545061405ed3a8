# shellcheck shell=sh disable=SC2154 # `root` is set by the caller
# Remove what stressor leaves on a host. Follows image/runtime.sh.

# containerd also names an image by its ID, and keeps its layers until every name with that digest is gone.
list_load_images() {
    if [ "$runtime" != containerd ]; then
        run_client images --format '{{.Repository}}:{{.Tag}}' "$repository"
        return
    fi
    table=$(run_client images ls) || return
    echo "$table" | awk -v prefix="$repository:" '
        { digest[$1] = $3 }
        index($1, prefix) == 1 { is_load[$3] = 1 }
        END { for (name in digest) if (digest[name] in is_load) print name }'
}

remove_load_images() {
    images=$(list_load_images) || return
    for image in $images; do
        if [ "$runtime" = containerd ]; then set -- images rm --sync; else set -- rmi; fi
        run_client "$@" "$image" >/dev/null || return
        echo "REMOVED   image $image"
    done
}

# Only `stressor cleanup` removes a run's directory, because only it proves that the run's load is dead.
refuse_open_runs() {
    for path in "$root"/run/stressor/*/ "$root"/run/stressor-image.*/; do
        [ -d "$path" ] || continue
        case $(basename "$path") in all | recover | restore | etcd-image) continue ;; esac
        echo "REFUSED   $path is in use or was not cleaned up: wait for its end, then run stressor cleanup --run RUN" >&2
        exit 3
    done
}

# uninstall REPOSITORY SCRATCH_DIR
uninstall() {
    repository=$1 scratch=$root$2 status=0
    [ "$(id -u)" = 0 ] || { echo "REFUSED   run this script as root" >&2 && exit 3; }
    refuse_open_runs
    for runtime in containerd cri-o docker; do
        # Without a client, stressor has imported no image either.
        find_client || continue
        remove_load_images || { echo "FAILED    load images may remain in $runtime" >&2 && status=1; }
    done
    rm -rf "$root/run/stressor/all"
    for path in "$root/run/stressor" "$scratch"; do
        [ -e "$path" ] || continue
        if rmdir "$path" 2>/dev/null; then echo "REMOVED   $path"; else echo "KEPT      $path: not empty, or a mount"; fi
    done
    # What a recovery or a restore has set aside may be the only copy of the cluster's data.
    for path in "$root"/var/lib/stressor/restore "$root"/etc/kubernetes/stressor "$root"/var/lib/etcd*.stressor-* \
        "$root"/var/lib/etcd*/*stressor-* "$root"/var/lib/rancher/*/server/db/*stressor-* \
        "$root"/var/lib/rancher/*/server/db/*/*stressor-*; do
        [ ! -e "$path" ] || echo "KEPT      $path: from a recovery of etcd. Remove it when you no longer need it"
    done
    return "$status"
}
