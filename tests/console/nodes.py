"""A cluster with its HTTP ports, and the situations that the tests begin with."""

import base64
import http.client
import json
import re
import ssl
import time
from dataclasses import dataclass, field
from urllib.parse import urlencode

import redis
from clients.conftest import Cluster

PASSWORD = "pass: wörd&+"


@dataclass
class Answer:
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def text(self) -> str:
        return self.body.decode()

    @property
    def json(self) -> dict:
        return json.loads(self.body)


@dataclass
class Visitor:
    """Keeps the cookie, and follows no redirect."""

    port: int
    headers: dict[str, str] = field(default_factory=dict)
    tls: ssl.SSLContext | None = None

    def ask(self, path: str, form: dict[str, str] | None = None, **headers: str) -> Answer:
        if self.tls:
            connection = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=60, context=self.tls)
        else:
            connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        method, body = ("GET", None) if form is None else ("POST", urlencode(form))
        connection.request(method, f"/{path}", body, self.headers | headers)
        response = connection.getresponse()
        answer = Answer(response.status, response.headers, response.read())
        connection.close()
        if cookie := answer.headers["Set-Cookie"]:
            self.headers["Cookie"] = cookie.split(";")[0]
        return answer

    def basic(self, user: str, password: str = PASSWORD) -> "Visitor":
        encoded = base64.b64encode(f"{user}:{password}".encode()).decode()
        return Visitor(self.port, {"Authorization": f"Basic {encoded}"}, self.tls)

    def log_in(self, user: str) -> str:
        """Returns the token of the login's forms."""
        assert self.ask("login", {"user": user, "password": PASSWORD}).status == 303
        return re.findall(r'name="token" value="(.+?)"', self.ask("").text)[0]

    def unlock(self, token: str) -> None:
        assert self.ask("unlock", {"token": token, "password": PASSWORD}).status == 303


class Nodes(Cluster):
    def url(self, path: str = "", node: int = 0) -> str:
        return f"http://{self.nodes[node]['http_address']}/{path}"

    def visitor(self, node: int = 0) -> Visitor:
        return Visitor(int(self.nodes[node]["http_address"].split(":")[1]))

    def connect(self, node: int = 0) -> redis.Redis:
        return redis.Redis("127.0.0.1", self.ports[node], decode_responses=True, socket_timeout=60)


def add_user(db: redis.Redis, name: str, rules: str = "~* +@all") -> None:
    db.execute_command("ACL SETUSER", name, "reset", "on", f">{PASSWORD}", *rules.split())


def fill(db: redis.Redis, stream: str, count: int, *groups: str) -> list[str]:
    """Adds entries that are 20 minutes old, and groups that have read none of them."""
    start = int(time.time() * 1000) - 20 * 60_000
    pipeline = db.pipeline(transaction=False)
    for number in range(count):
        pipeline.xadd(stream, {"order": 1000 + number, "item": "book"}, id=start + number)
    for group in groups:
        pipeline.xgroup_create(stream, group, "0", mkstream=True)
    return pipeline.execute()[:count]
