#!/bin/sh
# Installs the bireme binary of a release, after verifying its checksum.
set -eu

# `cargo xtask release` fills this in, so the script of a release installs that release.
release_url=''

usage() {
    cat <<'END'
usage: install.sh [--url URL] [--prefix DIR]

  --url URL      directory with the files of a release (default: the release that this script came with)
  --prefix DIR   install DIR/bin/bireme (default: /usr/local)
END
}

fail() {
    echo "error: $*" >&2
    exit 1
}

# Prints the architecture as the names of the tarballs have it.
architecture() {
    [ "$(uname -s)" = Linux ] || fail "Bireme runs only on Linux: use a Linux virtual machine"
    getconf GNU_LIBC_VERSION > /dev/null 2>&1 || fail "Bireme needs glibc, which this system does not have"
    case $(uname -m) in
        x86_64 | amd64) echo x86_64 ;;
        aarch64 | arm64) echo aarch64 ;;
        *) fail "there is no release for $(uname -m), only for x86_64 and arm64" ;;
    esac
}

download() {
    # A redirect must not lead from HTTPS to HTTP: the checksums come the same way as the files.
    curl --fail --silent --show-error --location --proto-redir =https --connect-timeout 30 --retry 3 \
        --output "$scratch/$1" --url "$url/$1" || fail "cannot download $url/$1"
}

# Downloads and verifies the tarball for this machine, and sets `tarball` to its name.
download_tarball() {
    download SHA256SUMS
    entry=$(grep -E "^[0-9a-f]{64}  bireme-[0-9A-Za-z.+-]+-$machine-linux\.tar\.gz\$" "$scratch/SHA256SUMS") ||
        fail "$url/SHA256SUMS lists no tarball for $machine"
    [ "$(echo "$entry" | wc -l)" -eq 1 ] || fail "$url/SHA256SUMS lists several tarballs for $machine"
    tarball=${entry#*  }

    download "$tarball"
    [ "$(cd "$scratch" && sha256sum "$tarball")" = "$entry" ] ||
        fail "the checksum of $tarball does not match SHA256SUMS, so nothing was installed"
}

# Replaces the binary in one step, and only with one that runs here. A running cluster keeps the old one.
install_binary() {
    tar -xzOf "$scratch/$tarball" "${tarball%.tar.gz}/usr/bin/bireme" > "$staged" || fail "cannot unpack $tarball"
    chmod 755 "$staged"
    version=$("$staged" --version) || fail "the binary does not run on this machine, so nothing was installed"
    mv -f "$staged" "$directory/bireme"
}

main() {
    url=$release_url
    prefix=/usr/local
    while [ $# -gt 0 ]; do
        case $1 in
            --url) url=${2:?--url needs a value} && shift ;;
            --prefix) prefix=${2:?--prefix needs a value} && shift ;;
            --url=*) url=${1#*=} ;;
            --prefix=*) prefix=${1#*=} ;;
            -h | --help) usage && return ;;
            *) usage >&2 && fail "unknown argument: $1" ;;
        esac
        shift
    done
    url=${url%/}
    directory=${prefix%/}/bin

    [ -n "$url" ] || fail "this script belongs to no release: pass the URL of one with --url"
    for program in curl tar gzip sha256sum; do
        command -v "$program" > /dev/null || fail "$program is missing: install it"
    done
    machine=$(architecture)
    if ! mkdir -p "$directory" 2> /dev/null || [ ! -w "$directory" ]; then
        fail "cannot write to $directory: run this script with sudo, or pass --prefix ~/.local"
    fi

    scratch=$(mktemp -d)
    staged=$directory/.bireme.$$
    trap 'rm -rf "$scratch" "$staged"' EXIT
    trap 'exit 1' HUP INT TERM
    download_tarball
    install_binary

    echo "Installed $version as $directory/bireme"
    echo "Next, check this machine: sudo $directory/bireme doctor"
}

# Nothing runs before this line, so a download of this script that breaks off does nothing.
main "$@"
