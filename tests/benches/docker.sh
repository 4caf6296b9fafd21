# Usage: docker.sh BIREME
#
# Compares Bireme's Docker engine with dockerd, which must be installed, as must docker and Compose. Each engine gets its own
# network namespace. Times are medians, and include the client.
set -euo pipefail
. "$(dirname "$0")/docker-prelude.sh"

start_bireme off ""
without=$(node_memory)
kill $! && wait $!
start_bireme on "docker: {socket: $PWD/bireme.sock}"
with=$(node_memory)
start_dockerd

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
