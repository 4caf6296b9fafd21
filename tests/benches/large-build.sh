# Usage: large-build.sh BIREME GO_INSTALLATION [ROUNDS]
#
# Compares builds of large contexts with those of dockerd, which must be installed, as must docker-buildx. Times are medians
# in milliseconds, and include the client. TREES selects the contexts:
#
#   go        The Go installation, with the times of a checkout
#   archive   The same with times in whole seconds, as an archive leaves them
#   modules   150,000 small files in 15,000 directories, like node_modules
set -euo pipefail
go=$(realpath "$2") rounds=${3:-3}
. "$(dirname "$0")/docker-prelude.sh"

start_bireme up "docker: {socket: $PWD/bireme.sock}"
start_dockerd
export BUILDX_CONFIG=$PWD/buildx
for engine in dockerd bireme; do
    export DOCKER_HOST=unix://$PWD/$engine.sock
    eventually . docker version
    rm -rf root && import_box
done

make_go() { cp -r "$go" "$1"; }
make_archive() { make_go "$1"; find "$1" -exec touch --no-dereference --date @1700000000 {} +; }
make_modules() {
    for package in "$1"/{1..1500}; do
        mkdir -p "$package"/lib/{1..8}
        for directory in "$package" "$package"/lib "$package"/lib/*/; do
            for file in {0..9}; do printf "module.exports = '$directory/$file %s';\n" {1..25} > "$directory/$file.js"; done
        done
    done
}

build() { docker-buildx build --progress plain --tag bench --file "$1" "$tree"; }
# measure ROW COMMAND...: no engine pays for the unwritten data of an earlier row.
measure() { sync; milliseconds "${@:2}" >> "$tree.$1.$engine"; }
row() { printf '%-48s %8s %8s\n' "$@"; }
result() { row "  $2" "$(median "$tree.$1.bireme")" "$(median "$tree.$1.dockerd")"; }

printf 'FROM box\nCOPY . /tree\n' > copy
printf 'FROM box\nCOPY . /tree\nRUN cp -a /tree /copy\n' > run
printf 'FROM box AS first\nCOPY . /tree\nRUN cp -a /tree /discarded\nFROM box\nCOPY --from=first /discarded/changed /\n' > discarded
printf 'FROM box AS first\nCOPY . /tree\nFROM box\nRUN --mount=from=first,source=/tree,target=/tree ls /tree > /list\n' > stage
printf 'FROM box\nRUN --mount=target=/tree ls /tree > /list\n' > context

row "" Bireme dockerd
for tree in ${TREES:-go archive modules}; do
    "make_$tree" "$tree"
    for round in $(seq "$rounds"); do
        for engine in dockerd bireme; do
            export DOCKER_HOST=unix://$PWD/$engine.sock
            echo "$round" > "$tree/changed"
            measure first build copy
            measure cached build copy
            echo again >> "$tree/changed"
            measure changed build copy
            for dockerfile in run discarded stage context; do measure "$dockerfile" build "$dockerfile"; done

            container=$(docker run --detach --network none box sleep 999)
            measure cp docker cp "$tree" "$container:/tree"
            { docker rm --force "$container"; docker rmi bench; docker image prune --force; docker-buildx prune --all --force; } > output
        done
    done

    echo "$tree: $(find "$tree" -type f | wc -l) files, $(du --apparent-size --summarize --block-size MB "$tree" | cut -f1)"
    result first "first COPY"
    result cached "the same, fully cached"
    result changed "the same, after one file changed"
    result run "RUN cp -a"
    result discarded "the same in a stage that is discarded"
    result stage "RUN with a bind mount of a stage"
    result context "RUN with a bind mount of the context"
    result cp "docker cp into a container"
    rm -r "$tree"
done
