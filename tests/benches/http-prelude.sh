# Functions of the benchmarks that send HTTP requests to a cluster. The first argument is the binary.
benches=$(realpath "$(dirname "$0")")
. "$benches/docker-prelude.sh"
export KUBECONFIG=$PWD/kubeconfig no_proxy='*'
ulimit -n "$(ulimit -Hn)"

# Seconds after which a request counts as a timeout.
timeout=5

# Starts a cluster in the network namespace of the script, which must be its own.
start_cluster() {
    ip link set lo up
    ip address add 192.0.2.1/32 dev lo
    "$bireme" up --ephemeral --kubeconfig kubeconfig 2> up.log &
    eventually 'ready in' cat up.log
}

# responses SECONDS CONNECTIONS URL [OPTION...]: sends requests with wrk. Prints the responses with status 200 per second, the
# p99 of all responses in ms, and the numbers of 503s, 500s, other statuses, socket errors and timeouts.
responses() {
    wrk --threads 1 --connections "$2" --duration $(($1 + timeout)) --timeout $timeout --script "$benches/responses.lua" \
        "${@:4}" "$3" -- "$1" "$2" > output 2>&1 || has 'unable to connect' cat output
    sed -n "s/^result: //p; s/^unable to connect.*/0 - 0 0 0 $2 0/p" output
}
