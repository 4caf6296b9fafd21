# Usage: docker-build.sh BIREME
#
# Compares Bireme's builder with the BuildKit in dockerd, which must be installed, as must docker-buildx and kubectl. Times are
# medians, and include the client.
set -euo pipefail
. "$(dirname "$0")/docker-prelude.sh"

start_bireme up "docker: {socket: $PWD/bireme.sock}"
cluster=$!
start_dockerd
export DOCKER_API_VERSION=1.41 KUBECONFIG=$PWD/up.kubeconfig BUILDX_CONFIG=$PWD/buildx
for engine in dockerd bireme; do
    export DOCKER_HOST=unix://$PWD/$engine.sock
    eventually . docker version
    rm -rf root && import_box
done

mkdir small large app
printf 'FROM box\nRUN mkdir /app\nCOPY file /app/\nRUN wc /app/file > /app/count\nWORKDIR /data\nRUN ls /app > list\n' > small/Dockerfile
printf 'FROM box\nCOPY . /app\n' | tee large/Dockerfile > app/Dockerfile
for directory in large/{1..100}; do mkdir "$directory"; seq 30000 | split --lines 300 - "$directory/"; done

build() { docker-buildx build --progress plain --tag bench "$@"; }
kubectl() { nsenter --target "$cluster" --net kubectl "$@"; }
deploy() {
    "$bireme" build app &&
    kubectl run "app-$round" --image app --command -- sleep 999 &&
    kubectl wait --for condition=Ready "pod/app-$round"
}

for round in $(seq 7); do
    for engine in dockerd bireme; do
        export DOCKER_HOST=unix://$PWD/$engine.sock
        echo "$round" | tee small/file app/file > large/1/changed
        milliseconds build --no-cache small >> "cold.$engine"
        for run in 1 2 3; do milliseconds build small >> "cached.$engine"; done
        milliseconds build large >> "large.$engine"
        grep 'transferring context' output | tail -1 | awk '{ print $4 }' > "sent.$engine"
    done
    # buildx against a builder that has nothing to do.
    milliseconds build - <<< 'FROM scratch' >> client
    milliseconds "$bireme" build small >> own
    milliseconds deploy >> deploy
done

row() { printf '%-44s %8s %8s\n' "$@"; }
row "" Bireme dockerd
row "five steps, cold (ms)" "$(median cold.bireme)" "$(median cold.dockerd)"
row "five steps, cached (ms)" "$(median cached.bireme)" "$(median cached.dockerd)"
row "  an empty build, which is mostly buildx (ms)" "$(median client)"
row "  cached, by bireme build (ms)" "$(median own)"
row "one of 10,000 files changed (ms)" "$(median large.bireme)" "$(median large.dockerd)"
row "  transferred" "$(cat sent.bireme)" "$(cat sent.dockerd)"
row "source change to Ready pod (ms)" "$(median deploy)"
