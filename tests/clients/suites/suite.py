"""How a library's file says which of its tests run, and which of them cannot pass here.

A pattern matches the file, class and name of a test below the library's folder `tests`, as a shell matches file names.
The parameters of a test are no part of its name. In Rust, the name of the test program takes the place of the file.
"""

from dataclasses import dataclass
from fnmatch import fnmatchcase


@dataclass(frozen=True)
class LeftOut:
    """Tests that fail for one reason. They run all the same, and one that passes must leave the list."""

    reason: str
    patterns: tuple[str, ...]


@dataclass(frozen=True)
class Run:
    """Tests that run in one process."""

    name: str
    as_cluster: bool
    """Whether the tests use the library's client for clusters, and nodes redirect it."""
    patterns: tuple[str, ...]
    port: int | None = None
    """The port of the first node, for tests that run in a network of their own. By default, a free one."""
    unstable: tuple[str, ...] = ()
    """Tests among the patterns that pass or fail by chance, and so do not run. Only for suites in Python."""

    def files(self) -> list[str]:
        return sorted({pattern.split("::")[0] for pattern in self.patterns})


def matches(test: str, patterns: tuple[str, ...]) -> bool:
    return any(fnmatchcase(test, pattern) for pattern in patterns)
