# Usage: rootless.sh BIREME DOCKER
#
# Compares rootless mode with rootless Podman, which must be installed with crun and slirp4netns. DOCKER is Docker's client.
# Start it as root: it creates an unprivileged user in namespaces of its own. Times are medians, and include the client.
set -euo pipefail
here=$(realpath "$(dirname "$0")")
if [ "$(id -u)" = 0 ]; then
    [ -n "${ROOTLESS_USER:-}" ] || exec bash "$here/../support/rootless-machine.sh" bash "$0" "$@"
    home=$(mktemp -d)
    trap 'rm -rf "$home"' EXIT
    mkdir -p "$home"/{bin,run,tmp}
    cp "$1" "$home/bin/bireme" && cp "$2" "$home/bin/docker"
    tar -C "$here/../.." -c tests/benches/{rootless,docker-prelude}.sh tests/docker/prelude.sh | tar -C "$home" -x
    chown -R tester: "$home"
    # crun refuses a mix of cgroup v1 and v2.
    [ -e /sys/fs/cgroup/cgroup.controllers ] || mount -t cgroup2 cgroup2 /sys/fs/cgroup
    mount --make-rshared /
    setpriv --reuid tester --regid tester --clear-groups env -i -C "$home" HOME="$home" XDG_RUNTIME_DIR="$home/run" \
        TMPDIR="$home/tmp" PATH="$home/bin:/usr/bin:/bin" bash tests/benches/rootless.sh bin/bireme
    exit
fi

. "$here/docker-prelude.sh"
bireme up --rootless --docker 2> up.log &
trap 'kill $!; wait; bireme down --delete-data; podman system reset --force' EXIT
eventually 'ready in' cat up.log
export DOCKER_HOST=unix://$HOME/.local/share/bireme/run/docker.sock
import_box
mkdir -p ~/.config/containers
printf '[storage]\ndriver = "overlay"\n' > ~/.config/containers/storage.conf
docker save box | podman load --quiet > /dev/null

mkdir small
printf 'FROM box\nRUN mkdir /app\nCOPY file /app/\nRUN wc /app/file > /app/count\nWORKDIR /data\nRUN ls /app > list\n' > small/Dockerfile
for round in $(seq 11); do
    echo "$round" > small/file
    milliseconds docker run --rm box true >> run.bireme
    milliseconds podman run --rm box true >> run.podman
    for engine in bireme podman; do
        milliseconds $engine build --no-cache --tag bench small >> "cold.$engine"
        milliseconds $engine build --tag bench small >> "cached.$engine"
    done
done

row() { printf '%-28s %8s %8s\n' "$@"; }
row "" Bireme Podman
row "run --rm true (ms)" "$(median run.bireme)" "$(median run.podman)"
row "five steps, cold (ms)" "$(median cold.bireme)" "$(median cold.podman)"
row "five steps, cached (ms)" "$(median cached.bireme)" "$(median cached.podman)"
podman info --format 'Podman {{.Version.Version}}, {{.Store.GraphDriverName}}, {{.Host.OCIRuntime.Name}}'
