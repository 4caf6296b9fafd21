# Helpers of the scenarios that build images.

# build OPTION...: builds the current directory with buildx, and the Dockerfile on standard input.
build() { cat > Dockerfile; docker build --progress plain "$@" .; }

# cached COUNT OPTION...: the same build again takes this many steps from the cache.
cached() { is "$1" sh -c 'docker build --progress plain "$@" . 2>&1 | grep -c " CACHED$" || true' - "${@:2}"; }

# inside IMAGE SCRIPT
inside() { docker run --rm --network none --entrypoint sh "$1" -c "$2"; }

# Enters a new directory.
project() { cd "$top"; mkdir "$1"; cd "$1"; }

# No build has left files or containers.
is_clean() { eventually '^0$' sh -c 'find "$0"/build/tmp "$0"/build/layers -mindepth 1 | wc -l' "$ENGINE_DATA"; }

top=$PWD
import_box
