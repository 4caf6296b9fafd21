#!/bin/bash
# Second step of the GitHub Action: runs `bireme ci` as root, and the job's commands as the runner's user.
set -euo pipefail

options=()

# Adds a flag for each line of an input.
add() {
    local line
    while read -r line; do
        [ -z "$line" ] || options+=("$1=$line")
    done <<< "$2"
}

add --from "$INPUT_FROM"
add --save "$INPUT_SAVE"
add --manifests "$INPUT_MANIFESTS"
add --values "$INPUT_VALUES"
add --set "$INPUT_SET"
add --image "$INPUT_IMAGES"
add --build "$INPUT_BUILD"
add --nodes "$INPUT_NODES"
add --timeout "$INPUT_TIMEOUT"
add --max-restarts "$INPUT_MAX_RESTARTS"
add --config "$INPUT_CONFIG"
add --report "$INPUT_REPORT"
case $INPUT_DOCKER in
    true) options+=(--docker) ;;
    false) ;;
    *) echo "error: the input docker must be true or false" >&2 && exit 125 ;;
esac

# A job in a container is root already, and often has no sudo.
as_root=()
if [ "$(id -u)" -ne 0 ]; then
    # sudo replaces the PATH even with --preserve-env, which would hide the tools of earlier steps.
    as_root=(sudo --preserve-env env "PATH=$PATH:/usr/sbin:/sbin")
    options+=(--user)
fi

# Jobs of a self-hosted runner can share a machine, but not this directory.
name=$(printf %s "$RUNNER_TEMP" | sha256sum | cut -c 1-16)
case $INPUT_CLUSTER in
    '') exec "${as_root[@]}" bireme ci "${options[@]}" -- bash -e -o pipefail -c "$INPUT_RUN" ;;
    stop) exec bireme ci stop --name "$name" --report "$INPUT_REPORT" ;;
    start) exports=$("${as_root[@]}" bireme ci start --name "$name" "${options[@]}") ;;
    *) echo "error: the input cluster must be start or stop" >&2 && exit 125 ;;
esac

eval "$exports"
while IFS=' =' read -r _ variable _; do
    echo "$variable=${!variable}" >> "$GITHUB_ENV"
done <<< "$exports"
exec bash -e -o pipefail -c "$INPUT_RUN"
