#!/usr/bin/env python3
"""Lists the fields that Kubernetes writes in JSON even if they have no value, from the struct tags of its Go types.

Usage: always_written.py SOURCES... > control/api/src/schema/always_written.txt

Each of SOURCES is a directory with checkouts of the repositories api, apimachinery, apiextensions-apiserver and
kube-aggregator of github.com/kubernetes. The first directory that has a field decides, so name the release that Bireme's
behaviour is compared with (1.34) first, then that of the schema table (1.37), then that of the dropped versions (1.21).
"""

import functools
import re
import sys
from pathlib import Path

TABLE = Path(__file__).parents[2] / "control/api/src/schema/table.txt"
STRUCT = re.compile(r"^type (\w+) struct \{$(.*?)^\}", re.S | re.M)
FIELD = re.compile(r'^\t(?:(\w+)\s+)?([\w.*\[\]]+)\s+`.*?json:"([^"]*)"', re.M)

HEADER = """\
# Fields that Kubernetes writes even if they have no value: a type of table.txt, then its fields. They lack `omitempty` in Go,
# or are structs. Written by xtask/schema/always_written.py; do not edit. See NOTICE beside this file."""


def table():
    """Each type of the schema table, with the shapes of its fields."""
    types = {}
    for line in TABLE.read_text(encoding="utf-8").splitlines():
        if line.startswith("io."):
            fields = types[line.split()[0]] = {}
        elif line.startswith("\t"):
            name, shape, *_ = line.split()
            fields[name.rstrip("!")] = shape
    return types


@functools.cache
def structs(directory):
    """The structs of a Go package, with the name, type and JSON tag of their fields."""
    texts = (path.read_text(encoding="utf-8") for path in sorted(directory.glob("*.go")))
    return {name: FIELD.findall(body) for text in texts for name, body in STRUCT.findall(text)}


def go_fields(directory, name):
    """The JSON names of a struct's fields, also of embedded ones, with their Go type and the options of their tag."""
    found = {}
    for _, go_type, tag in structs(directory).get(name, []):
        json_name, *options = tag.split(",")
        found |= {json_name: (go_type, options)} if json_name else go_fields(directory, go_type)
    return found


def is_always_written(go_type, options, shape):
    is_struct = "." in shape or shape[0].isupper()
    is_value = not go_type.startswith("*") and shape[:2] not in ("[]", "{}")
    return "omitzero" not in options and ("omitempty" not in options or is_struct and is_value)


def main(sources):
    print(HEADER)
    for name, shapes in table().items():
        *package, short = name.removeprefix("io.k8s.").split(".")
        fields = {}
        for source in reversed(sources):
            fields |= go_fields(Path(source, *package), short)
        written = [field for field, shape in shapes.items() if field in fields and is_always_written(*fields[field], shape)]
        if written:
            print(name, *written)
        if unknown := sorted(set(shapes) - set(fields) - {"apiVersion", "kind"}):
            print(f"always_written.py: no Go field is known for {unknown} of {name}", file=sys.stderr)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__.split("\n\n")[1])
    main(sys.argv[1:])
