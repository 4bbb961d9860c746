#!/bin/sh
# Runs containerd as if it were a service of the host, so that pods outlive this container.
# fairlead_wire/protocol/pod_runtimes.py has the same paths.
set -eu
home=/opt/fairlead-containerd
cgroups=/proc/1/root/sys/fs/cgroup
cgroup=fairlead-containerd
open_files=1048576

# Runs one container with the programs in the directory $1, under a temporary containerd.
run_test_container() (
    PATH=$1:$PATH
    # Errors quote this name. The agent falls back early only if repeated errors differ in nothing but numbers.
    name=test-$(date +%s%N)
    directory=/tmp/$name
    mkdir -p "$directory/rootfs"
    printf '%s\n' 'version = 3' 'imports = []' \
        'disabled_plugins = ["io.containerd.cri.v1.images", "io.containerd.cri.v1.runtime", "io.containerd.grpc.v1.cri"]' \
        >"$directory/config.toml"
    containerd --config "$directory/config.toml" --root "$directory/root" --state "$directory/state" \
        --address "$directory/socket" --log-level fatal &
    trap '{ kill -KILL $!; timeout 10 "$home/bin/runc" --root /run/containerd/runc/default delete --force "$name"; } 2>/dev/null || true' EXIT
    timeout 10 sh -c 'until [ -S "$0" ]; do sleep 0.05; done' "$directory/socket" &&
        timeout -s KILL 20 ctr --address "$directory/socket" run --rm --null-io --seccomp --cgroup "/$cgroup-$name" \
            --mount "type=bind,src=$1,dst=/bin,options=rbind:ro" --rootfs "$directory/rootfs" "$name" /bin/ctr --version
)

# containerd runs runc and the shim only for a new container, so its health check would not notice a broken build.
# A host on which the installed programs fail the same test must still get patches.
test_new_programs() {
    [ -e "$home/bin/runc" ] || return 0
    if is_installed runc && is_installed containerd-shim-runc-v2; then return; fi
    if ! error=$(run_test_container /programs/bin 2>&1) && run_test_container "$home/bin" 2>/dev/null; then
        echo "Error: the new runc and containerd cannot start a container, and were not installed: $(echo "$error" | tail -n 1)" >&2
        exit 1
    fi
}

is_installed() { cmp -s "/programs/bin/$1" "$home/bin/$1"; }

# A rename leaves running shims their old program.
install_programs() {
    /programs/bin/runc --version >/dev/null
    /programs/bin/containerd-shim-runc-v2 -v >/dev/null
    test_new_programs
    for program in /programs/bin/* /usr/local/lib/cni/*; do
        target=$home/${program#"${program%/*/*}"/}
        cmp -s "$program" "$target" || { install -D "$program" "$target.new"; mv "$target.new" "$target"; }
    done
}

# Docker kills every process in a stopped container's cgroup, which would include the pods' shims.
leave_container_cgroup() {
    if [ -e "$cgroups/cgroup.procs" ]; then set -- "$cgroups"; else set -- "$cgroups"/*; fi
    for hierarchy; do
        [ -e "$hierarchy/cgroup.procs" ] || continue
        mkdir -p "$hierarchy/$cgroup"
        if [ -e "$hierarchy/cpuset.cpu_exclusive" ]; then # a new cpuset of cgroup v1 is empty
            for file in cpuset.cpus cpuset.mems; do cat "$hierarchy/$file" >"$hierarchy/$cgroup/$file"; done
        fi
        echo 0 >"$hierarchy/$cgroup/cgroup.procs"
    done
}

# Pods inherit this limit. Docker's default is 1024 or a billion, depending on its version.
# A server that is itself a container may not be allowed to raise the hard limit.
# shellcheck disable=SC3045 # dash has these options
set_open_files_limit() { ulimit -n "$open_files" 2>/dev/null || ulimit -n "$(ulimit -Hn)"; }

# The image service starts containerd.
run_daemon() {
    set_open_files_limit
    leave_container_cgroup
    if [ -e "$home/environment" ]; then
        while IFS= read -r variable; do export "${variable?}"; done <"$home/environment"
    fi
    # The first entry takes precedence over the programs of Docker's containerd. Flatcar's users install to the last.
    export PATH="$home/bin:$PATH:/opt/bin"
    exec setpriv --pdeathsig KILL nsenter --target=1 --mount --uts --ipc -- "$home/bin/image-service" "$@"
}

# containerd reads the agent's files and the host's trust store only once. Go's crypto/x509 has the same locations.
trust_store='/etc/ssl/certs/* /etc/pki/tls/certs/* /etc/ssl/ca-bundle.pem /etc/ssl/cert.pem'
read_settings() {
    cat "$home/environment" "$home/runtimes.toml" 2>/dev/null || true
    nsenter --target=1 --mount -- sh -c "cat $trust_store" 2>/dev/null | cksum
}

# Returns when two consecutive readings agree, and differ from the daemon's settings ($1). Each restart closes the pods'
# exec sessions. update-ca-certificates writes in several steps, even if its result is the same as before.
wait_for_new_settings() {
    previous=$1
    while true; do
        sleep 5
        current=$(read_settings)
        if [ "$current" != "$1" ] && [ "$current" = "$previous" ]; then return; fi
        previous=$current
    done
}

install_programs
daemon=
trap 'kill "$daemon" 2>/dev/null && wait "$daemon"; exit 0' TERM INT
while true; do
    settings=$(read_settings)
    run_daemon "$@" &
    daemon=$!
    (wait_for_new_settings "$settings"; kill "$daemon") &
    watcher=$!
    code=0
    wait "$daemon" || code=$?
    kill "$watcher" 2>/dev/null || true
    # The watcher succeeds if it has stopped the daemon. The settings may have changed back since.
    wait "$watcher" 2>/dev/null || [ "$(read_settings)" != "$settings" ] || exit "$code"
done
