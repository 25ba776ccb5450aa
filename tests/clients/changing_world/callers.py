"""Each way in which troop calls another server, and the servers. A call carries a token, and a server notes at which of its
addresses the token has arrived. Each kind of caller has its own host name, so that no caller learns from another."""

import http.client
import itertools
import re
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
from network import in_background

KINDS = ["service", "target", "checked", "grpc", "tcp", "udp", "forward-auth", "lua", "http-log", "tcp-log", "udp-log"]

# This is less than the 1.8 s for which a request could wait for a silent name server.
DEADLINE = 1.5

arrivals = {}
tokens = itertools.count()


def note(data, address):
    arrivals.update(dict.fromkeys(re.findall(rb"token[0-9]+x", data), address))


def serve(address):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET

    def read(connection):
        try:
            while data := connection.recv(65536):
                note(data, address)
                if re.match(rb"(GET|POST) ", data):
                    connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        except OSError:
            return
        finally:
            connection.close()

    def accept(listener):
        while True:
            in_background(read, listener.accept()[0])

    def receive():
        datagrams = socket.socket(family, socket.SOCK_DGRAM)
        datagrams.bind((address, 80))
        while True:
            note(datagrams.recv(65536), address)

    def answer(request, context):
        note(request, address)
        time.sleep(10 * (request == b"slow"))
        return context.peer().encode()

    in_background(accept, socket.create_server((address, 80), family=family))
    in_background(receive)
    handler = grpc.method_handlers_generic_handler("app.App", {"Call": grpc.unary_unary_rpc_method_handler(answer)})
    server = grpc.server(ThreadPoolExecutor(16), [handler])
    server.add_insecure_port(f"[{address}]:81" if ":" in address else f"{address}:81")
    server.start()
    return server


def configuration():
    def service(kind, url="http://echo.troop.internal", **plugin):
        route = {"paths": [f"/{kind}/"]}
        return {"name": kind, "url": url, "routes": [route], "plugins": [plugin] if plugin else []}

    def stream(kind):
        return {"name": kind, "url": f"{kind}://{kind}:80", "routes": [{"protocols": [kind], "destinations": [{"port": 9000}]}]}

    script = "require('resty.http').new():request_uri('http://lua' .. kong.request.get_path())"
    checks = {"healthy": {"interval": 1, "successes": 1}, "unhealthy": {"interval": 1, "tcp_failures": 1, "timeouts": 2}}
    return {
        "_format_version": "3.0",
        "upstreams": [
            {"name": "plain", "targets": [{"target": "target:80"}]},
            {"name": "probed", "targets": [{"target": "checked:80"}], "healthchecks": {"active": checks}},
        ],
        "services": [
            service("service", "http://service"),
            service("target", "http://plain"),
            service("checked", "http://probed"),
            {"name": "grpc", "url": "grpc://grpc:81", "routes": [{"protocols": ["grpc"], "paths": ["/app.App/"]}]},
            stream("tcp"),
            stream("udp"),
            service("forward-auth", name="forward-auth", config={"url": "http://forward-auth/"}),
            service("lua", name="pre-function", config={"access": [script]}),
            # A batch that is under way has to time out before the next one is sent.
            service("http-log", name="http-log", config={"http_endpoint": "http://http-log/", "timeout": 1000, "queue": {"max_retry_delay": 1}}),
            service("tcp-log", name="tcp-log", config={"host": "tcp-log", "port": 80}),
            service("udp-log", name="udp-log", config={"host": "udp-log", "port": 80}),
        ],
    }


class Client:
    def __init__(self):
        self.channel = grpc.insecure_channel("127.0.0.1:8002", [("grpc.enable_http_proxy", 0)])
        self.grpc = self.channel.unary_unary("/app.App/Call")
        self.session = socket.socket(type=socket.SOCK_DGRAM)
        self.reached = {}

    def call(self, kind):
        """Returns the address that a call has reached within the deadline, or None."""
        self.reached[kind] = address = self.send(kind)
        return address

    def send(self, kind):
        token, end = f"token{next(tokens)}x".encode(), time.monotonic() + DEADLINE
        connection = http.client.HTTPConnection("127.0.0.1", 9000 if kind == "tcp" else 8000, timeout=DEADLINE)
        try:
            if kind == "grpc":
                self.grpc(token, timeout=DEADLINE)
            elif kind == "udp":
                self.session.sendto(token, ("127.0.0.1", 9000))
            else:
                connection.request("GET", f"/{kind}/{token.decode()}")
                connection.getresponse().read()
        except (OSError, http.client.HTTPException, grpc.RpcError):
            return None
        finally:
            connection.close()
        while token not in arrivals and time.monotonic() < end:
            time.sleep(0.02)
        return arrivals.pop(token, None)
