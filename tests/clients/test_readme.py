"""Every command and example in README.md is run here as it is written, or by the test that `RUN_ELSEWHERE` names."""

import re
import signal
from contextlib import closing
from pathlib import Path

import pytest
from conftest import NODES, ROOT
from manual import Terminal, blocks, follow

INLINE_COMMAND = r"`((?:[A-Z_]+=\S+ )?(?:cargo|sudo|docker|rivermark|redis-cli) [^`]+)`"
DEV = "cargo dev"
SHARDED_DEV = "cargo dev --shards 3"
OPTIMISED_DEV = "cargo run --release -- dev"
INSTALL = "cargo install --locked --path crates/node/cli"
# Each command, the file that runs it or its equivalent, and the text there that does so. tests/compose runs the lines
# of docs/getting-started/docker-compose.md.
RUN_ELSEWHERE = {
    OPTIMISED_DEV: ("tests/clients/manual.py", '"cargo run --release --"'),
    "cargo test": (".ci/run", "\ncargo test\n"),
    "docker compose up -d --wait": ("docs/getting-started/docker-compose.md", "\ndocker compose up -d --wait\n"),
    "RIVERMARK_SHARDS=3 docker compose up -d --wait": ("tests/compose/start.rs", '("RIVERMARK_SHARDS", 3)'),
    "cargo run --release -- chaos": ("tests/clients/test_chaos.py", '"chaos"'),
    "cargo xtask package": ("crates/dev/xtask/src/test/steps.rs", '["package", "--trial"'),
    "sudo apt install ./rivermark_VERSION_amd64.deb": ("tests/package/debian.sh", "dpkg --install"),
    "sudo tar -xzf rivermark-VERSION-linux-x86_64.tar.gz --strip-components 1 -C /usr/local": (
        "crates/dev/xtask/src/package/trial.rs",
        "pub fn tarball(",
    ),
    "docker load -i rivermark-VERSION-image-x86_64.tar.gz": ("crates/dev/xtask/src/package/trial.rs", '"load"'),
}


@pytest.mark.usefixtures("redis_cli")
def test_the_example_prints_what_the_readme_shows(tmp_path: Path) -> None:
    [(_, example)] = blocks("README.md", "console")
    with closing(Terminal(tmp_path)) as terminal:
        dev, printed = terminal.start_cluster(DEV)
        assert all(f"127.0.0.1:{terminal.base + node} " in printed for node in range(NODES)), printed
        ids: dict[str, str] = {}
        follow(terminal, example, ids, ())
        assert len(ids) == 1
        dev.send_signal(signal.SIGINT)
        assert dev.wait() == 0
    assert (tmp_path / "rivermark-data").is_dir()


def test_the_sharded_cluster_has_three_shards(tmp_path: Path) -> None:
    with closing(Terminal(tmp_path)) as terminal:
        terminal.start_cluster(SHARDED_DEV)
        assert "\nstream shards: 3\n" in terminal.run("rivermark cluster status")


def test_every_command_has_a_test() -> None:
    assert {language for language, _ in blocks("README.md")} == {"sh", "console"}
    commands = {line.split("#")[0].strip() for _, block in blocks("README.md", "sh") for line in block.splitlines()}
    commands |= set(re.findall(INLINE_COMMAND, (ROOT / "README.md").read_text()))
    # The README leaves the installation of the packages to this table.
    installing = (ROOT / "docs/operating/deployment.md").read_text().split("\n## Installing\n")[1].split("\n#")[0]
    commands |= set(re.findall(rf"\| {INLINE_COMMAND} \|", installing))
    [version] = re.findall(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)
    elsewhere = {command.replace("VERSION", version) for command in RUN_ELSEWHERE}
    assert commands == {DEV, SHARDED_DEV, INSTALL, *elsewhere}
    for command, (path, text) in RUN_ELSEWHERE.items():
        assert text in (ROOT / path).read_text(), f"{path} no longer runs `{command}`"


def test_cargo_install_names_the_package_of_the_binary() -> None:
    """Running it would be a release build of several minutes."""
    manifest = (ROOT / INSTALL.split()[-1] / "Cargo.toml").read_text()
    assert '[package]\nname = "rivermark"\n' in manifest
