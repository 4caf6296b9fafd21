# Wasm servers at their memory limit are not killed. With cgroup v2, the buffers of their sockets count too.

# server GUEST: starts a pod with a fixture, and sets `address`.
server() {
    bireme image import --name "$1:1" "$1.wasm" >/dev/null
    kubectl apply -f - >/dev/null <<END
{apiVersion: v1, kind: Pod, metadata: {name: $1, annotations: {wasm.bireme.dev/request-timeout-ms.app: "600000"}},
  spec: {terminationGracePeriodSeconds: 1, containers: [
  {name: app, image: "$1:1", ports: [{containerPort: 80}], resources: {limits: {memory: 64Mi}}}]}}
END
    ready "pod/$1"
    address=$(value "pod/$1" .status.podIP)
}

# statuses COUNT PATH: sends requests at the same time, and prints the statuses that occur.
statuses() {
    curl --silent --parallel --parallel-immediate --parallel-max "$1" --output /dev/null --write-out '%{http_code}\n' \
        "$address$2?[1-$1]" 2>/dev/null | sort -u
}

check_survived() {
    is 0 value "pod/$1" '.status.containerStatuses[0].restartCount'
    has '^oom_kill 0$' cat "$(find /sys/fs/cgroup -type d -name "$(value "pod/$1" .metadata.uid)")/memory.events"
    kubectl delete pod "$1" >/dev/null
}

server memory-cases
is 200 statuses 40 /t1/s500
is 200 statuses 6 /s100/t30/s100
is 500 statuses 1 /g100
check_survived memory-cases

# Clients that request a megabyte each, and do not read it.
server http-cases
(
    for _ in $(seq 400); do
        exec {socket}<>"/dev/tcp/$address/80"
        printf 'GET /large HTTP/1.1\r\nHost: test\r\n\r\n' >&$socket
    done
    sleep 30
)
eventually '^200$' statuses 1 /fine
check_survived http-cases
