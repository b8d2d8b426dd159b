"""The tutorial and the sections on work queues, TLS and load balancers work as written, and no link is broken."""

import os
import re
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest
import redis
from conftest import ROOT, Cluster, program_path, require, wait_until
from manual import Terminal, as_shell, blocks, follow, promised_output
from redis.backoff import NoBackoff
from redis.retry import Retry

NGINX_STREAM_MODULE = Path("/usr/lib/nginx/modules/ngx_stream_module.so")

needs_redis_cli = pytest.mark.usefixtures("redis_cli")


@pytest.fixture
def terminal(tmp_path: Path) -> Iterator[Terminal]:
    with closing(Terminal(tmp_path)) as terminal:
        yield terminal


@pytest.mark.parametrize("after_the_readme", [False, True], ids=["alone", "after-the-readme"])
def test_the_tutorial(terminal: Terminal, after_the_readme: bool) -> None:
    if after_the_readme:
        dev, _ = terminal.start_cluster("rivermark dev")
        program_path("redis-cli")
        [(_, example)] = blocks("README.md", "console")
        follow(terminal, example, {}, ())
        dev.send_signal(signal.SIGINT)
        assert dev.wait() == 0
    ids: dict[str, str] = {}
    eventually = ("rivermark cluster status", "rivermark groups", "rivermark doctor", "rivermark consume")
    for language, block in blocks("docs/getting-started/tutorial.md"):
        assert language == "console", f"this test cannot run {block}"
        assert "redis-cli" not in block
        follow(terminal, block, ids, eventually)
    assert len(ids) == 3


@needs_redis_cli
def test_work_queues(terminal: Terminal) -> None:
    ids: dict[str, str] = {}
    terminal.start_cluster("rivermark dev")
    # A reader comes from these pages, and keeps the cluster.
    [(_, example)] = blocks("README.md", "console")
    follow(terminal, example, {}, ())
    [(_, idempotent_writes)] = blocks("docs/programming/clients.md#Idempotent writes", "sh")
    terminal.run(idempotent_writes)
    examples = blocks("docs/programming/work-queues.md")
    for language, block in examples:
        if language == "python":
            (terminal.directory / "worker.py").write_text(terminal.localize(block))
        else:
            assert language == "console", f"this test cannot run {block}"
            follow(terminal, block, ids, ("cat worker.log", "redis-cli --raw", "redis-cli XLEN"))
    assert len(ids) == 10
    assert ids["4102477200000-0"] == "4102477200000-0", "the id of a delayed entry is its due time"


@needs_redis_cli
def test_tls_from_nothing(terminal: Terminal) -> None:
    program_path("openssl")
    script = "".join(as_shell(*block) for block in blocks("docs/operating/security.md#TLS"))
    output = terminal.run(script)
    # redis-cli exits with 0 after an error reply, so only the last client shows that the entry was added.
    assert output.splitlines()[-1:] == promised_output(script), output
    assert re.search(r"^orders ", output, re.MULTILINE), output


def test_the_configuration_for_three_machines(terminal: Terminal) -> None:
    [(_, first)] = blocks("docs/operating/deployment.md#Running a cluster", "toml")
    own, shared = first.replace("10.0.0.", "127.0.0.1").replace("/etc/rivermark/", "").split("initial-nodes")
    terminal.run("rivermark secret cluster-secret")
    for node in (1, 2, 3):
        text = own.replace("node-id = 1", f"node-id = {node}").replace("127.0.0.11", f"127.0.0.1{node}")
        text += f'port = 6379\ndata-dir = "node-{node}"\ninitial-nodes{shared}'
        (terminal.directory / f"node-{node}.toml").write_text(terminal.localize(text))
        terminal.start(f"exec rivermark server --config node-{node}.toml")
    wait_until(lambda: terminal.attempt("rivermark cluster status --config node-1.toml --exit-code")[0] == 0)


def balancer_configuration(language: str, cluster: Cluster, port: int) -> str:
    [(_, text)] = blocks("docs/operating/deployment.md#Load balancers", language)
    for number, node_port in enumerate(cluster.ports, 1):
        address = f"10.0.0.{number}:6379"
        assert address in text
        text = text.replace(f"{address} port 8379", f"{address} port {node_port + 2000}")
        text = text.replace(address, f"127.0.0.1:{node_port}")
    return re.sub(r"(bind|listen) :?6379", rf"\1 127.0.0.1:{port}", text)


def connect(port: int) -> redis.Redis:
    """A client that hides no failure by retrying."""
    return redis.Redis("127.0.0.1", port, socket_timeout=60, retry=Retry(NoBackoff(), 0), single_connection_client=True)


def process_behind(port: int) -> int | None:
    try:
        with connect(port) as client:
            return client.info("server")["process_id"]
    except redis.ConnectionError:
        return None


def check_that_a_dead_node_is_skipped(cluster: Cluster, port: int, key: str) -> None:
    reached = set()
    wait_until(lambda: reached.add(process_behind(port)) or reached >= set(cluster.pids))
    cluster.kill(2)
    try:
        wait_until(lambda: process_behind(cluster.ports[2]) is None)
        # On a slow machine, the election may outlast the health checks of the other nodes.
        wait_until(lambda: all(process_behind(port) for _ in range(6)))
        with connect(port) as client:
            client.xadd(key, {"item": "book"})
            assert client.xlen(key) == 1
    finally:
        cluster.restart(2)


def test_haproxy(shared_cluster: Cluster, terminal: Terminal, key: str) -> None:
    port = terminal.base
    (terminal.directory / "haproxy.cfg").write_text(balancer_configuration("haproxy", shared_cluster, port))
    terminal.start(f"exec {program_path('haproxy')} -db -n 100 -f haproxy.cfg")
    check_that_a_dead_node_is_skipped(shared_cluster, port, key)

    # A frozen node closes no connection, so only the health check can free its blocked reader.
    with socket.create_connection(("127.0.0.1", port), timeout=60) as reader, reader.makefile("rb") as replies:
        reader.sendall(b"INFO server\r\n")
        info = replies.read(int(replies.readline()[1:]) + 2)
        frozen = int(re.findall(rb"process_id:(\d+)", info)[0])
        assert frozen in shared_cluster.pids
        reader.sendall(f"XREAD BLOCK 0 STREAMS {key} $\r\n".encode())
        os.kill(frozen, signal.SIGSTOP)
        try:
            with suppress(ConnectionResetError):
                assert replies.read() == b""
            wait_until(lambda: all(process_behind(port) for _ in range(6)))
        finally:
            os.kill(frozen, signal.SIGCONT)


def test_nginx(shared_cluster: Cluster, terminal: Terminal, key: str) -> None:
    nginx, port = program_path("nginx"), terminal.base
    require(NGINX_STREAM_MODULE.exists(), "the stream module of nginx")
    frame = f"load_module {NGINX_STREAM_MODULE};\ndaemon off;\npid nginx.pid;\nevents {{}}\n"
    (terminal.directory / "nginx.conf").write_text(frame + balancer_configuration("nginx", shared_cluster, port))
    terminal.start(f'exec {nginx} -e stderr -p "$PWD" -c nginx.conf')
    check_that_a_dead_node_is_skipped(shared_cluster, port, key)


def prose(page: Path) -> str:
    return re.sub(r"^ *```.*?^ *```$", "", page.read_text(), flags=re.DOTALL | re.MULTILINE)


def anchors(page: Path) -> set[str]:
    """A heading's anchor is its text in lower case, without punctuation and with dashes for spaces."""
    headings = re.findall(r"^#+ (.*)$", prose(page), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def links(page: Path) -> list[tuple[Path, str]]:
    """The file and the anchor of each link within the repository."""
    found = re.findall(r"\]\(([^):#\s]*)(?:#([^)\s]+))?\)", prose(page))
    return [((page.parent / path).resolve() if path else page, anchor) for path, anchor in found]


def test_links_lead_to_files_and_headings() -> None:
    pages = [ROOT / "README.md", ROOT / "tests/scripts/README.md"]
    for directory in ("docs", "deploy", "chaos"):
        pages += [page for page in (ROOT / directory).rglob("*.md") if "node_modules" not in page.parts]
    found = [(page, *link) for page in pages for link in links(page)]
    assert len(found) > 100
    broken = [
        f"{page.relative_to(ROOT)}: {os.path.relpath(target, ROOT)}#{anchor}"
        for page, target, anchor in found
        if not target.exists() or (anchor and anchor not in anchors(target))
    ]
    assert not broken, "\n".join(broken)


def test_the_index_or_the_page_on_contributing_lists_every_page() -> None:
    pages = {*ROOT.glob("docs/*.md"), *ROOT.glob("docs/*/*.md")} - {*ROOT.glob("docs/decisions/[0-9]*.md")}
    indexes = (ROOT / "docs/README.md", ROOT / "docs/CONTRIBUTING.md")
    assert indexes[0] in {target for target, _ in links(ROOT / "README.md")}
    assert not pages - {indexes[0]} - {target for index in indexes for target, _ in links(index)}


def test_the_pages_that_messages_and_comments_name_exist() -> None:
    command = ["git", "grep", "-ohIE", r"docs/[A-Za-z0-9/_-]+\.md"]
    named = set(subprocess.run(command, cwd=ROOT, check=True, capture_output=True, text=True).stdout.split())
    assert len(named) > 10
    assert not {name for name in named if not (ROOT / name).exists()}
