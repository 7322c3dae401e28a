"""Checks that every scenario has the same trace hash in the release build and in a debug build.

Usage: compare_hashes.py RELEASE.json DEBUG.json [SNAPSHOTS]

The JSON files have the form of `cargo sim run --json`. The directory SNAPSHOTS adds the
hashes that the tests have compared with those of their debug build.
"""

import json
import re
import sys
from pathlib import Path


def hashes(path: str) -> dict[str, str]:
    scenarios = json.loads(Path(path).read_text())["scenarios"]
    return {scenario["name"]: scenario["hash"] for scenario in scenarios}


def snapshot_hashes(directory: str) -> dict[str, str]:
    return {
        path.stem: digest
        for path in Path(directory).glob("*.snap")
        for digest in re.findall(r"^hash (\w+) over", path.read_text(), re.MULTILINE)
    }


def main(release_path: str, debug_path: str, snapshots: str | None = None) -> None:
    release = hashes(release_path)
    debug = hashes(debug_path) | (snapshot_hashes(snapshots) if snapshots else {})
    names = sorted(path.stem for path in Path("scenarios").rglob("*.toml"))
    wrong = [
        f"{name}: release {release.get(name)}, debug {debug.get(name)}"
        for name in names
        if name not in release or release[name] != debug.get(name)
    ]
    if wrong or not names:
        sys.exit("\n".join(wrong or ["there is no scenario"]))
    print(f"{len(names)} scenarios have the same hash in a release and in a debug build")


if __name__ == "__main__":
    main(*sys.argv[1:])
