# Usage: volume-backup.sh BIREME RESTIC
#
# Compares a backup of a volume with restic's backup of the same directory: 2 GB in 100,000 files, half of them random and
# half of them text. A container has the volume, so Bireme's times include its freeze. Times are medians of ROUNDS (3) rounds.
set -euo pipefail
restic=$(realpath "$2")
[ -n "${IN_NAMESPACE:-}" ] || IN_NAMESPACE=1 exec unshare --net bash "$0" "$@"
ip link set lo up
. "$(dirname "$0")/docker-prelude.sh"

# The command must reach the API server, so the cluster stays in this namespace.
isolated() { exec "$@"; }
start_bireme cluster "docker: {socket: $PWD/docker.sock}"
export DOCKER_HOST=unix://$PWD/docker.sock KUBECONFIG=$PWD/cluster.kubeconfig RESTIC_PASSWORD_FILE=$PWD/passphrase
export RESTIC_REPOSITORY=$PWD/restic-repository RESTIC_CACHE_DIR=$PWD/restic-cache
echo 'correct horse battery' > passphrase
import_box
docker run --detach --name user --volume files:/files box sleep 9999 > /dev/null
volume=$(docker volume inspect --format '{{.Mountpoint}}' files)

for directory in $(seq 100); do
    mkdir "$volume/$directory"
    head -c 10000000 /dev/urandom | split --bytes 20000 --suffix-length 3 - "$volume/$directory/random-"
    head -c 7500000 /dev/urandom | base64 --wrap 0 | split --bytes 20000 --suffix-length 3 - "$volume/$directory/text-"
done

# measure NAME COMMAND...: appends the time in milliseconds and the peak memory in kB to two files.
measure() { sync; milliseconds /usr/bin/time --format %M --append --output "$1.memory" "${@:2}" >> "$1.time"; }
back_up() { measure "$1.bireme" "$bireme" backup repository --volumes --passphrase-file passphrase; }

for _ in $(seq "${ROUNDS:-3}"); do
    rm -rf repository "$RESTIC_REPOSITORY" "$RESTIC_CACHE_DIR" restored
    "$restic" init > /dev/null
    sleep 3
    for step in first repeated; do
        back_up $step
        grep -o 'frozen for [0-9]*' output | cut -d' ' -f3 >> freeze
        measure $step.restic "$restic" backup "$volume"
    done
done

docker rm --force user > /dev/null
measure restore.bireme "$bireme" volume restore repository -A --overwrite --passphrase-file passphrase
measure restore.restic sh -c '"$0" restore latest --target restored && sync' "$restic"

rm -rf restored "${volume:?}"/*
head -c 2000000000 /dev/urandom > "$volume/large"
sleep 3
back_up large
measure large.restic "$restic" backup "$volume"

row() {
    printf '%-28s %8d ms %5d MB %8d ms %5d MB\n' "$1" "$(median "$2.bireme.time")" $(($(median "$2.bireme.memory") / 1000)) \
        "$(median "$2.restic.time")" $(($(median "$2.restic.memory") / 1000))
}
printf '%-28s %20s %20s\n' '' Bireme restic
row 'First backup' first
row 'Repeated backup' repeated
row 'Restore (one round)' restore
row 'One file of 2 GB (one round)' large
echo "Freeze: $(median freeze) ms"
