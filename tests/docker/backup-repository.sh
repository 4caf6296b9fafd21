# Steps of the tests in `control_plane/backup/repository.rs`: a repository that is damaged, or shared with restic.
. "$SCENARIOS/volume-backups.sh"
check() { bireme volume check repository --passphrase-file passphrase "$@"; }
forget() { bireme volume forget repository --passphrase-file passphrase "$@"; }
last_id() { back_up "$@" 2>&1 | sed -n 's/^backup \([0-9a-f]*\) in .*/\1/p'; }
cluster_snapshot() { restic snapshots --json --tag "bireme-backup=$1" --path /cluster | grep -oP '"id":"\K[0-9a-f]+'; }

repair_damage() {
    docker volume create files
    docker volume create gone
    local files pack first
    files=$(mountpoint_of files)
    head -c 3000000 /dev/urandom | tee expected > "$files/file"
    first=$(last_id)
    has 'has no errors' check --read-data-subset 10%
    refused 'percentage' check --read-data-subset 0%

    pack=$(cd repository && find data -type f -size +2M)
    printf 'damage' | dd of="repository/$pack" bs=1 seek=1000 conv=notrunc
    has 'has no errors' check
    refused "$pack has damaged content" check --read-data
    refused "backup $first .* cannot restore docker/node/files$" check --read-data --repair
    has 'docker/node/files: .*, 1\... MiB added' back_up
    has 'has no errors' check --read-data
    has 'no errors were found' restic check --read-data

    rm repository/index/*
    : > "repository/snapshots/$(printf '%064d' 0)"
    rm "$files/file"
    restore docker/node/files --backup "$first"
    cmp expected "$files/file"
    has 'warning: snapshots/0+ of the repository is unreadable' back_up
    has 'has no errors' check --repair
    has 'no errors were found' restic check --read-data

    first=$(last_id)
    docker volume rm gone
    has "last copy of docker/node/gone in the expired backup $first" back_up --keep 1
    restore docker/node/gone --backup "$first"
    has "deleted backup $first" forget --backup "$first"
    refused "no backup $first" forget --backup "$first"
    has 'no errors were found' restic check --read-data

    echo earlier > "$files/file"
    back_up
    echo later > "$files/file"
    first=$(last_id)
    rm "$files/file" "repository/snapshots/$(cluster_snapshot "$first")"
    has "warning: skipping the later backup $first" restore docker/node/files
    is earlier cat "$files/file"
}

share_with_restic() {
    local process
    docker volume create files
    back_up

    # restic holds a shared lock while it waits for its input.
    mkfifo input
    restic backup --stdin < input &
    process=$!
    exec 3> input
    eventually '^[0-9a-f]{64}$' ls repository/locks
    has 'for a later backup to prune, because the repository is locked by restic' back_up --keep 1 3>&-
    echo data >&3
    exec 3>&-
    wait $process

    # It holds an exclusive one while it waits for a new passphrase.
    restic key passwd --new-password-file input &
    process=$!
    eventually '^[0-9a-f]{64}$' ls repository/locks
    check > listing 2>&1 &
    eventually 'locked by restic \(PID [0-9]+ .*waiting' cat listing
    cat passphrase > input
    wait $process
    wait $!

    # A hook keeps a backup running.
    docker run --detach --name hooked --volume files:/files \
        --label 'backup.bireme.dev/before=touch /files/started; until [ -e /files/continue ]; do sleep 0.1; done' box sleep 9999
    back_up --keep 1 &
    process=$!
    eventually '^started$' ls "$(mountpoint_of files)"
    restic unlock
    refused 'repository is already locked' restic prune
    touch "$(mountpoint_of files)/continue"
    wait $process

    is '' ls repository/locks
    [ "$(backups | wc -l)" = 2 ]
    restic prune
    has 'has no errors' check --read-data
    has 'no errors were found' restic check --read-data
}
