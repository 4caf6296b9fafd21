#!/bin/sh
# Usage: with-emulation.sh COMMAND... Runs a command that executes programs for arm64, in a mount namespace of its own.
# The emulator is registered only while the command runs, unless the machine has registered it already.
set -eu
formats=/proc/sys/fs/binfmt_misc
[ -e $formats/register ] || mount -t binfmt_misc binfmt_misc $formats

if [ ! -e $formats/qemu-aarch64 ]; then
    sed "s/^:qemu-aarch64:/:bireme-$$:/" /usr/lib/binfmt.d/qemu-aarch64.conf > $formats/register
    trap 'echo -1 > "$formats/bireme-$$"' EXIT
    trap 'exit 1' HUP INT TERM
fi
"$@"
