#!/bin/bash
# First step of the GitHub Action: installs a release of the repository that the action came from.
set -euo pipefail

url=$INPUT_URL
if [ -z "$url" ]; then
    releases=$GITHUB_SERVER_URL/${ACTION_REPOSITORY:?a local copy of the action needs the input url}/releases
    version=$INPUT_VERSION
    if [ -z "$version" ] && [[ $ACTION_REF =~ ^v[0-9]+\.[0-9]+\.[0-9]+ ]]; then
        version=$ACTION_REF
    fi
    case $version in
        '' | latest) url=$releases/latest/download ;;
        *) url=$releases/download/v${version#v} ;;
    esac
fi

sh "$GITHUB_ACTION_PATH/install.sh" --url "$url" --prefix "$RUNNER_TEMP/bireme"
echo "$RUNNER_TEMP/bireme/bin" >> "$GITHUB_PATH"

if ! PATH=$PATH:/usr/sbin:/sbin command -v nft > /dev/null; then
    as_root=()
    [ "$(id -u)" -eq 0 ] || as_root=(sudo)
    "${as_root[@]}" sh -c 'apt-get update --quiet=2 && apt-get install --yes --quiet=2 nftables'
fi
