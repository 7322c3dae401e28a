"""Counts in how many seeds each branch of the four shipped crates is taken, and prints the rarest (docs/internals/testing.md)."""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

from mapping import Function, Location, Profile, functions

CRATES = ("lessor/src/", "hosts/raft/src/", "hosts/etcd/src/", "hosts/etcd/server/src/")
# Real I/O, flags, TLS, formatting and the test kit.
EXCLUDED_FILES = re.compile(
    r"/(testing|flags|tls)/|server/src/(program/)?(config|log_queue|logging|main|real_machine|url)\.rs|program/mod\.rs"
    r"|/(compat|describe|display|entropy|files|listener|parse_error|pem|pinned|platform|suspend|system|tls)\.rs"
    r"|driver/open\.rs"
)
# A branch is rare if fewer seeds take it.
RARE = 3


@dataclass(frozen=True)
class Campaign:
    # About what a release build runs in a CPU minute.
    seeds: int
    program: str
    arguments: tuple[str, ...]


REPLAY = ("replay", "--kind", "fault", "{seed}")
CAMPAIGNS = {
    "default": Campaign(800, "lessor-sim", REPLAY),
    "raft": Campaign(400, "lessor-sim", (*REPLAY, "--log", "raft")),
    "server": Campaign(100, "simulation", ("--exact", "server::server_properties")),
    "recovery": Campaign(150, "simulation", ("--exact", "recovery::recovery_rules")),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("campaigns", nargs="*", help=f"any of {', '.join(CAMPAIGNS)}; by default all")
    parser.add_argument("--start", type=int, default=0, help="the first seed")
    options = parser.parse_args()
    if unknown := set(options.campaigns) - CAMPAIGNS.keys():
        parser.error(f"no campaign is named {unknown.pop()}; use any of {', '.join(CAMPAIGNS)}")
    programs = build()
    seeds: Counter[Location] = Counter()
    for name in options.campaigns or CAMPAIGNS:
        campaign = CAMPAIGNS[name]
        print(f"running {campaign.seeds} seeds of {name}", file=sys.stderr)
        seeds.update(measure(campaign, programs[campaign.program], options.start))
    report(seeds)


def build() -> dict[str, Path]:
    """Instruments the workspace's crates, and shares the other ones with the test build."""
    wrapper = Path(__file__).with_name("instrument").resolve()
    command = ["cargo", "build", "--locked", "--workspace", "--bin", "lessor-sim", "--test", "simulation"]
    output = subprocess.run(
        [*command, "--message-format", "json-render-diagnostics"],
        env={**os.environ, "RUSTC_WORKSPACE_WRAPPER": str(wrapper)},
        stdout=subprocess.PIPE,
        check=True,
    ).stdout
    artifacts = (json.loads(line) for line in output.splitlines())
    return {it["target"]["name"]: Path(it["executable"]) for it in artifacts if it.get("executable")}


def measure(campaign: Campaign, program: Path, start: int) -> Counter[Location]:
    """Returns the number of seeds that take each branch. Counting stops once a branch is not rare."""
    open_functions = [it for it in functions(program, CRATES) if not all(map(is_excluded, it.branches.values()))]
    seeds = Counter({location: 0 for it in open_functions for location in it.branches.values()})
    layout = None
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        for profile in pool.map(partial(run_seed, campaign, program), range(start, start + campaign.seeds)):
            layout = layout or profile.layout()
            open_functions = [
                it for it in open_functions if it.id in layout and any(seeds[at] < RARE for at in it.branches.values())
            ]
            seeds.update({at for it in open_functions for at in taken(it, profile.counters[layout[it.id] :])})
    return seeds


def run_seed(campaign: Campaign, program: Path, seed: int) -> Profile:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "seed.profraw")
        variables = {
            "LLVM_PROFILE_FILE": str(path),
            "LESSOR_SIM_SEEDS": f"{seed}..{seed + 1}",
            "LESSOR_SIM_SHRINK": "0",
            "CARGO_MANIFEST_DIR": directory,
        }
        command = [str(program), *(argument.format(seed=seed) for argument in campaign.arguments)]
        if subprocess.run(command, env=os.environ | variables, capture_output=True, check=False).returncode != 0:
            print(f"seed {seed} fails: {' '.join(command[1:])}", file=sys.stderr)
        return Profile(path)


def taken(function: Function, counters: memoryview) -> list[Location]:
    return [at for terms, at in function.branches.items() if sum(counters[i] * factor for i, factor in terms) > 0]


def report(seeds: Counter[Location]) -> None:
    counted = {location: count for location, count in seeds.items() if not is_excluded(location)}
    for location, count in sorted(counted.items()):
        if count < RARE:
            code = lines(location.file)[location.line - 1].strip()
            print(f"{count}  {location.file}:{location.line}:{location.column}  {function_at(location)}: {code}")
    print(f"\n{'':24}branches  never  in under {RARE} seeds")
    for crate in (*CRATES, ""):
        counts = [count for location, count in counted.items() if location.file.startswith(crate)]
        print(f"{crate or 'all':24}{len(counts):8}{counts.count(0):7}{sum(count < RARE for count in counts):18}")


def is_excluded(location: Location) -> bool:
    return bool(EXCLUDED_FILES.search(location.file)) or function_at(location) == "fmt"


def function_at(location: Location) -> str:
    earlier = lines(location.file)
    matches = (re.search(r"\bfn (\w+)", earlier[number]) for number in reversed(range(location.line)))
    return next((match[1] for match in matches if match), "")


@cache
def lines(file: str) -> list[str]:
    return Path(file).read_text().splitlines()


if __name__ == "__main__":
    main()
