#!/usr/bin/env python3
"""Mutates the store, and prints which mutants `BackendSuite` finds.

The mutants are those of cargo-mutants, and one for each match of each rule below. They run in a copy.
"""

import json
import os
import re
import shutil
import subprocess
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

PACKAGE = Path(__file__).resolve().parent
CHECKOUT = PACKAGE.parent.parent
TEST = ["cargo", "test", "--quiet", "--config", "profile.dev.opt-level=0", "--test", "suite"]
TIMEOUT_SECONDS = 300

# A pattern, and its replacements.
RULES: dict[str, list[str]] = {
    r" WHERE \w+ = \?": [" WHERE ? IS NOT NULL", " WHERE ? IS NULL"],
    r"(?<=WHERE )(\w+) = \?": [r"\1 <> ?", r"\1 >= ?", r"\1 <= ?", r"\1 LIKE ?"],
    r" WHERE NOT EXISTS \(.*\)": [""],
    r"REPLACE INTO": ["INSERT INTO", "INSERT OR IGNORE INTO"],
    r"(?<=[\" ])DELETE FROM \w+;": [""],
    r"(?<=DELETE FROM )(items|app_values)(?= WHERE)": ["items", "app_values"],
    r"(?<=\")(SELECT [\w, ]+ FROM \w+( ORDER BY key)?)\"\)": [r'\1 LIMIT 1")', r'\1 LIMIT 100")'],
    r" ORDER BY key": ["", " ORDER BY key DESC"],
    r"(?<=SELECT )(\w+), (\w+)": [r"\2, \1"],
    r"(\w+) = \?(?=,|\", meta)": [r"\1 = coalesce(\1, ?)"],
    r"(?<=[( ])\?(?=[,)])(?=.*\")": ["? & 0xffffffff", "abs(?)"],
    r" PRIMARY KEY": [""],
    r"(?<=\w) INTEGER": [" REAL"],
    r"random\(\)": ["7"],
    r"= (WAL|FULL)": ["= OFF"],
    r"Behavior::Immediate": ["Behavior::Deferred"],
    r"(?m)^ +(write\.\w+\(|self\.replies = |state\.extend\(|replaced = ).*;\n": [""],
    r"\bif (reset|stored != after)": ["if true", "if false"],
    r"\.cast_signed\(\)": [" as i32 as i64", ".cast_signed() / 1000 * 1000"],
    r"\.cast_unsigned\(\)": [" as u32 as u64", ".unsigned_abs()"],
    r"remaining\.map\(\w+\)": [r"\g<0>.filter(|_| false)"],
    r"in (changes|ended\.items|&command\.items)": [
        r"in (\1).into_iter().rev()",
        r"in (\1).into_iter().take(1)",
    ],
    r"try_lock\(\)": ["try_lock_shared()"],
}


def mutants(source: str) -> Iterator[tuple[str, str]]:
    """Yields the name and the source of each mutant."""
    listed = subprocess.check_output(["cargo", "mutants", "--list", "--json"], cwd=PACKAGE)
    lines = source.splitlines(keepends=True)

    def offset(at: dict[str, int]) -> int:
        return len("".join(lines[: at["line"] - 1])) + at["column"] - 1

    for mutant in json.loads(listed):
        before = source[: offset(mutant["span"]["start"])]
        after = source[offset(mutant["span"]["end"]) :]
        yield mutant["name"], before + mutant["replacement"] + after
    for pattern, replacements in RULES.items():
        for match in re.finditer(pattern, source):
            line = source.count("\n", 0, match.start()) + 1
            for text in map(match.expand, replacements):
                if text != match[0]:
                    name = f"src/lib.rs:{line}: replace {match[0].strip()!r} with {text!r}"
                    yield name, source[: match.start()] + text + source[match.end() :]


def verdict(copy: Path) -> str:
    def passes(*command: str) -> bool:
        return subprocess.run(command, cwd=copy, capture_output=True, check=False).returncode == 0

    if not passes(*TEST, "--no-run"):
        return "unviable"
    return "missed" if passes("timeout", str(TIMEOUT_SECONDS), *TEST) else "found"


def main() -> None:
    os.environ.setdefault("CARGO_TARGET_DIR", str(CHECKOUT / "target/sqlite-store"))
    source = (PACKAGE / "src/lib.rs").read_text()
    counts: Counter[str] = Counter()
    with tempfile.TemporaryDirectory() as directory:
        copy = Path(directory) / "store"
        shutil.copytree(PACKAGE, copy, ignore=shutil.ignore_patterns("target"))
        manifest = copy / "Cargo.toml"
        manifest.write_text(manifest.read_text().replace("../..", str(CHECKOUT)))
        if verdict(copy) != "missed":
            raise SystemExit(f"the store fails without a mutation; run: {' '.join(TEST)}")
        for name, mutated in mutants(source):
            (copy / "src/lib.rs").write_text(mutated)
            result = verdict(copy)
            counts[result] += 1
            print(f"{result:8} {name}", flush=True)
    print(dict(counts))


if __name__ == "__main__":
    main()
