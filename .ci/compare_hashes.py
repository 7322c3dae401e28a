"""Checks that every scenario has the same trace hash in two builds.

Usage: compare_hashes.py FIRST.json SECOND.json, both written by `cargo sim run --json`
"""

import json
import sys
from pathlib import Path


def hashes(path: str) -> dict[str, str]:
    scenarios = json.loads(Path(path).read_text())["scenarios"]
    return {scenario["name"]: scenario["hash"] for scenario in scenarios}


def main(first_path: str, second_path: str) -> None:
    first = hashes(first_path)
    second = hashes(second_path)
    builds = f"{Path(first_path).stem} and {Path(second_path).stem}"
    names = sorted(path.stem for path in Path("scenarios").rglob("*.toml"))
    wrong = [
        f"{name}: {first.get(name)} and {second.get(name)} in {builds}"
        for name in names
        if name not in first or first[name] != second.get(name)
    ]
    if wrong or not names:
        sys.exit("\n".join(wrong or ["there is no scenario"]))
    print(f"{len(names)} scenarios have the same hash in {builds}")


if __name__ == "__main__":
    main(*sys.argv[1:])
