# Functions of the benchmarks that compare Bireme with dockerd. The first argument is the binary.
bireme=$(realpath "$1")
. "$(dirname "$0")/../docker/prelude.sh"
cd "$(mktemp -d)"
trap 'kill $(jobs -p) 2> /dev/null || true; wait; rm -rf "$PWD"' EXIT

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
start_dockerd() {
    isolated dockerd --storage-driver overlay2 --data-root "$PWD/data" --exec-root "$PWD/exec" --pidfile "$PWD/pid" \
        --host "unix://$PWD/dockerd.sock" > dockerd.log 2>&1 &
}
