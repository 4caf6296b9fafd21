"""Counts the words of the files that it is given."""

import sys

from wit.exports.wasi.cli_v0_2 import Run, run


@run.guest
class Command(Run):
    def run(self) -> None:
        files = sys.argv[1:]
        if not files:
            print("Hello from Python! Name files, and I count their words.")
        failed = False
        for name in files:
            try:
                with open(name) as file:
                    print(f"{len(file.read().split())} words in {name}")
            except OSError as error:
                print(f"cannot read {name}: {error.strerror}", file=sys.stderr)
                failed = True
        sys.exit(failed)
