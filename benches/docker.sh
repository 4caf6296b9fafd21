# Usage: docker.sh BIREME
#
# Compares Bireme's Docker engine with dockerd, which must be installed, as must docker and Compose. Each engine gets its own
# network namespace. Times are medians, and include the client.
set -euo pipefail
bireme=$(realpath "$1")
. "$(dirname "$0")/../tests/docker/prelude.sh"
cd "$(mktemp -d)"
trap 'kill $(jobs -p); wait; rm -rf "$PWD"' EXIT

isolated() { exec unshare --net --mount sh -c 'ip link set lo up && exec "$@"' sh "$@"; }
start_bireme() {
    printf 'apiVersion: bireme.dev/v1alpha1\nkind: UpConfiguration\n%s\n' "$2" > "$1.yaml"
    isolated "$bireme" up --ephemeral --config "$1.yaml" --kubeconfig "$1.kubeconfig" > "$1.log" 2>&1 &
    eventually 'ready in' cat "$1.log"
}
# Prints the anonymous memory of the node of the last job, in kB.
node_memory() { sleep 3; awk '/^Pss_Anon/ { print $2 }' "/proc/$(pgrep --parent $! --full node-role)/smaps_rollup"; }
milliseconds() { local start=$EPOCHREALTIME; "$@" > output 2>&1 || fail "$(cat output)"; echo $(((${EPOCHREALTIME/./} - ${start/./}) / 1000)); }
median() { sort -n "$1" | awk '{ all[NR] = $1 } END { print all[int((NR + 1) / 2)] }'; }

start_bireme off ""
without=$(node_memory)
kill $! && wait $!
start_bireme on "docker: {socket: $PWD/bireme.sock}"
with=$(node_memory)
isolated dockerd --storage-driver overlay2 --data-root "$PWD/data" --exec-root "$PWD/exec" --pidfile "$PWD/pid" --host "unix://$PWD/dockerd.sock" > dockerd.log 2>&1 &

echo services: > compose.yaml
for name in a b c d e; do echo "  $name: {image: box, command: serve $name}" >> compose.yaml; done
export COMPOSE_PROJECT_NAME=bench DOCKER_API_VERSION=1.41
for engine in bireme dockerd; do
    export DOCKER_HOST=unix://$PWD/$engine.sock
    eventually . docker version
    rm -rf root && import_box
done

for round in $(seq 7); do
    for engine in bireme dockerd; do
        export DOCKER_HOST=unix://$PWD/$engine.sock
        for run in 1 2 3; do milliseconds docker run --rm box true >> "run.$engine"; done
        milliseconds docker compose up --detach >> "compose.$engine"
        milliseconds docker compose down > /dev/null
    done
done

printf '%-36s %8s %8s\n' "" Bireme dockerd
printf '%-36s %8s %8s\n' "docker run --rm true (ms)" "$(median run.bireme)" "$(median run.dockerd)"
printf '%-36s %8s %8s\n' "compose up of five services (ms)" "$(median compose.bireme)" "$(median compose.dockerd)"
printf '%-36s %8s\n' "memory added by the idle engine (kB)" $((with - without))
