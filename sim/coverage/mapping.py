"""Reads LLVM's coverage mapping from a program, and its counters from a raw profile.

llvm-cov takes a second for each profile of the simulator, and a measurement has one profile for each seed.
The formats are those of https://llvm.org/docs/CoverageMappingFormat.html and InstrProfileFormat.html.
"""

import hashlib
import struct
import subprocess
import tempfile
import zlib
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

# The hashes of a function's name and of its structure.
FunctionId = tuple[int, int]
# A sum of counters: each one's index and factor.
Sum = tuple[tuple[int, int], ...]

PROFILE_VERSION = 10
PROFILE_HEADER = struct.Struct("<16Q")
PROFILE_RECORD = struct.Struct("<QQq24xI12x")
FILES_HEADER = struct.Struct("<4xI8x")
FUNCTION_HEADER = struct.Struct("<QIQQ")


@dataclass(frozen=True, order=True)
class Location:
    file: str
    line: int
    column: int


@dataclass
class Function:
    id: FunctionId
    # Regions with the same sum always run together, so they are one branch, located at the first of them.
    branches: dict[Sum, Location]


class Reader:
    def __init__(self, data: bytes) -> None:
        self.data = data
        self.position = 0

    def number(self) -> int:
        """Reads an unsigned LEB128."""
        value = shift = 0
        while True:
            byte = self.take(1)[0]
            value |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return value

    def take(self, count: int) -> bytes:
        self.position += count
        return self.data[self.position - count : self.position]

    def unpack(self, layout: struct.Struct) -> tuple[int, ...]:
        return layout.unpack(self.take(layout.size))

    def has_record(self) -> bool:
        """Skips the padding before the next record of a section."""
        self.position += -self.position % 8
        return self.position < len(self.data)


def functions(program: Path, prefixes: tuple[str, ...]) -> Iterator[Function]:
    """Yields each instance of a function whose file, relative to the current directory, has one of the prefixes."""
    tables = dict(file_tables(section(program, "__llvm_covmap")))
    records = Reader(section(program, "__llvm_covfun"))
    while records.has_record():
        name, size, structure, table = records.unpack(FUNCTION_HEADER)
        mapping = Reader(records.take(size))
        files = [tables[table][mapping.number()] for _ in range(mapping.number())]
        if files[0].startswith(prefixes):
            yield Function((name, structure), branches(mapping, files[0]))


def branches(mapping: Reader, file: str) -> dict[Sum, Location]:
    expressions = [(mapping.number(), mapping.number()) for _ in range(mapping.number())]
    found: dict[Sum, Location] = {}
    line = 0
    for _ in range(mapping.number()):
        term, line_step, column, _lines, _end = (mapping.number() for _ in range(5))
        line += line_step
        found.setdefault(flatten(term, expressions), Location(file, line, column))
    return found


def flatten(term: int, expressions: list[tuple[int, int]]) -> Sum:
    """The low two bits of a term say whether it is zero, a counter, a difference or a sum."""
    factors: Counter[int] = Counter()
    pending = [(term, 1)]
    while pending:
        term, sign = pending.pop()
        index, tag = divmod(term, 4)
        if tag == 1:
            factors[index] += sign
        elif tag > 1:
            left, right = expressions[index]
            pending += [(left, sign), (right, -sign if tag == 2 else sign)]
    return tuple(sorted(pair for pair in factors.items() if pair[1] != 0))


def file_tables(data: bytes) -> Iterator[tuple[int, list[str]]]:
    """Yields the file names of each compilation unit, with the hash by which functions refer to them."""
    records = Reader(data)
    root = f"{Path.cwd()}/"
    while records.has_record():
        table = Reader(records.take(*records.unpack(FILES_HEADER)))
        count, size, compressed_size = table.number(), table.number(), table.number()
        names = Reader(zlib.decompress(table.take(compressed_size)) if compressed_size else table.take(size))
        key = int.from_bytes(hashlib.md5(table.data).digest()[:8], "little")
        yield key, [names.take(names.number()).decode().removeprefix(root) for _ in range(count)]


def section(program: Path, name: str) -> bytes:
    with tempfile.NamedTemporaryFile() as file:
        subprocess.run(["objcopy", "--dump-section", f"{name}={file.name}", program, "/dev/null"], check=True)
        return Path(file.name).read_bytes()


class Profile:
    """The counters of one process."""

    def __init__(self, path: Path) -> None:
        data = memoryview(path.read_bytes())
        header = PROFILE_HEADER.unpack_from(data)
        version, ids_size, records, padding, counters = header[1:6]
        if version & 0xFFFFFFFF != PROFILE_VERSION:
            raise SystemExit(f"{path} has format {version}, not {PROFILE_VERSION}; update {__file__} for this Rust")
        start = PROFILE_HEADER.size + ids_size
        end = start + records * PROFILE_RECORD.size
        self.records = data[start:end]
        self.distance = struct.unpack("<q", struct.pack("<Q", header[10]))[0]
        self.counters = data[end + padding :][: counters * 8].cast("Q")

    def layout(self) -> dict[FunctionId, int]:
        """The index of each function's first counter. It is the same in all profiles of a program."""
        return {
            (name, structure): (pointer - self.distance + number * PROFILE_RECORD.size) // 8
            for number, (name, structure, pointer, _) in enumerate(PROFILE_RECORD.iter_unpack(self.records))
        }
