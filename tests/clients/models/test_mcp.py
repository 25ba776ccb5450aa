"""The official SDK of the Model Context Protocol as a client of `ai-mcp-proxy`, and as a server behind it."""

import asyncio
import contextlib
import json
import socket
import threading
import time
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlencode

import httpx2
import jwt
import uvicorn
from cryptography.hazmat.primitives.asymmetric import ec
from gateway import PROXY, TIMEOUT, Provider, create, unique
from mcp import Client
from mcp.client.oauth import BrowserAuth
from mcp.client.streamable_http import streamable_http_client
from mcp.server.mcpserver import Context, MCPServer
from mcp.shared.exceptions import MCPError


def route(port, config, host="127.0.0.1", issuer=None):
    """Returns its URL, and the key of a consumer that may not call the tool `delete`."""
    name = unique("mcp")
    service = create("/services", url=f"http://{host}:{port}/mcp")
    create("/routes", name=name, paths=[f"/{name}"], service={"id": service["id"]})
    create("/consumers", username=name)
    create(f"/consumers/{name}/key-auth", key=name)
    if issuer:
        login = {"issuer": issuer, "audience_required": [f"http://{PROXY}/{name}"], "scopes_required": ["orders"]}
        create(f"/routes/{name}/plugins", name="openid-connect", config=login)
    else:
        create(f"/routes/{name}/plugins", name="key-auth")
    config["tools"].append({"name": "delete", "description": "Deletes all.", "acl": {"deny": [name]}})
    config["logging"] = {"log_statistics": True, "log_payloads": True, "log_audits": True}
    create(f"/routes/{name}/plugins?wait=all", name="ai-mcp-proxy", config=config)
    return f"http://{PROXY}/{name}", name


@contextlib.asynccontextmanager
async def connected(url, key, mode, auth=None):
    async with (
        httpx2.AsyncClient(headers={"apikey": key}, auth=auth, timeout=TIMEOUT) as http,
        Client(streamable_http_client(url, http_client=http), mode=mode, read_timeout_seconds=TIMEOUT) as client,
    ):
        yield client


def start_server(json_response):
    server = MCPServer("test")

    @server.tool()
    async def add(a: int, b: int, context: Context) -> int:
        await context.report_progress(1, 2)
        return a + b

    @server.tool()
    def delete() -> str:
        return "deleted"

    listener = socket.create_server(("127.0.0.1", 0))
    config = uvicorn.Config(server.streamable_http_app(json_response=json_response), log_level="error", ws="none")
    threading.Thread(target=uvicorn.Server(config).run, args=([listener],), daemon=True).start()
    return listener.getsockname()[1]


def serve(handler):
    server = ThreadingHTTPServer(("127.0.0.1", 0), handler)
    server.seen = []
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server


class Issuer(BaseHTTPRequestHandler):
    """Registers any client, and gives it a token for the resource and the scopes that it asks for."""

    key = ec.generate_private_key(ec.SECP256R1())

    def respond(self):
        issuer = f"http://{self.headers['Host']}"
        path, _, query = self.path.partition("?")
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, document, headers = 200, {}, {"Content-Type": "application/json"}
        if path == "/.well-known/openid-configuration":
            document = {f"{name}_endpoint": f"{issuer}/{name}" for name in ("authorization", "token", "registration")}
            document |= {"issuer": issuer, "jwks_uri": f"{issuer}/keys", "code_challenge_methods_supported": ["S256"]}
        elif path == "/keys":
            document = {"keys": [jwt.algorithms.ECAlgorithm.to_jwk(self.key.public_key(), as_dict=True)]}
        elif path == "/registration":
            status, document = 201, {**json.loads(body), "client_id": "agent"}
        elif path == "/authorization":
            asked = dict(parse_qsl(query))
            self.server.seen.append(asked)
            status = 302
            headers["Location"] = asked["redirect_uri"] + "?" + urlencode({"code": "c", "state": asked["state"]})
        elif path == "/token":
            asked = self.server.seen[-1]
            claims = {"iss": issuer, "sub": "ann", "aud": asked["resource"], "scope": asked["scope"]}
            token = jwt.encode({**claims, "exp": int(time.time()) + 3600}, self.key, "ES256")
            document = {"access_token": token, "token_type": "Bearer"}
        else:
            status = 404
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(json.dumps(document).encode())

    do_GET = do_POST = respond

    def log_message(self, *_):
        pass


class Mcp(unittest.IsolatedAsyncioTestCase):
    async def assert_only(self, client, name):
        self.assertEqual([tool.name for tool in (await client.list_tools()).tools], [name])
        with self.assertRaisesRegex(MCPError, "denied"):
            await client.call_tool("delete", {})

    async def test_an_api_is_served_as_tools(self):
        api = serve(Provider)
        user = {"type": "object", "properties": {"name": {"type": "string", "nullable": True}}}
        tool = {
            "name": "user",
            "description": "Gets a user.",
            "path": "users/{id}",
            "parameters": [{"name": "id", "in": "path", "schema": {"type": "integer"}}],
            "responses": {"200": {"content": {"application/json": {"schema": user}}}},
        }
        url, key = route(api.server_port, {"mode": "conversion-listener", "tools": [tool]})
        for mode in ("auto", "legacy"):
            with self.subTest(mode):
                async with connected(url, key, mode) as client:
                    await self.assert_only(client, "user")
                    self.assertEqual(client.protocol_version, "2026-07-28" if mode == "auto" else "2025-11-25")
                    api.answer = (200, "application/json", b'{"name": null}', {})
                    result = await client.call_tool("user", {"path_id": 3})
                    self.assertEqual((result.is_error, result.structured_content), (False, {"name": None}))
                    self.assertEqual(api.seen[-1].target, "/mcp/users/3")
                    self.assertTrue((await client.call_tool("user", {"path_id": "x"})).is_error)
                    api.answer = (204, "text/plain", b"", {})
                    self.assertFalse((await client.call_tool("user", {"path_id": 3})).is_error)
                    api.answer = (503, "text/plain", b"busy", {})
                    self.assertTrue((await client.call_tool("user", {"path_id": 3})).is_error)

    async def test_a_server_works_behind_access_lists(self):
        progress = []

        async def note(done, total, _message):
            progress.append((done, total))

        for json_response in (False, True):
            url, key = route(start_server(json_response), {"mode": "passthrough-listener", "tools": []})
            for mode in ("auto", "legacy"):
                with self.subTest(mode, json_response=json_response):
                    async with connected(url, key, mode) as client:
                        await self.assert_only(client, "add")
                        result = await client.call_tool("add", {"a": 1, "b": 2}, progress_callback=note)
                        self.assertEqual(result.structured_content, {"result": 3})
        self.assertIn((1, 2), progress)

    async def test_a_client_logs_in_by_discovery(self):
        api, pages = serve(Provider), []
        api.answer = (200, "text/plain", b"none", {})
        config = {"mode": "conversion-listener", "tools": [{"name": "orders", "description": "Lists orders."}]}
        url, key = route(api.server_port, config, issuer=f"http://127.0.0.1:{serve(Issuer).server_port}")
        async with httpx2.AsyncClient(follow_redirects=True, timeout=TIMEOUT) as browser:

            async def open_url(page):
                pages.append(asyncio.create_task(browser.get(page)))

            async with connected(url, key, "auto", BrowserAuth("test", open_url=open_url)) as client:
                self.assertFalse((await client.call_tool("orders", {})).is_error)
            await asyncio.gather(*pages, return_exceptions=True)
        self.assertNotIn("Authorization", api.seen[-1].headers)

    async def test_a_session_stays_with_its_replica(self):
        upstream = create("/upstreams", name=unique("replicas"))["name"]
        for _ in range(2):
            create(f"/upstreams/{upstream}/targets", target=f"127.0.0.1:{start_server(False)}")
        url, key = route(80, {"mode": "passthrough-listener", "tools": []}, host=upstream)
        async with connected(url, key, "legacy") as client:
            for a in range(4):
                result = await client.call_tool("add", {"a": a, "b": 1})
                self.assertEqual(result.structured_content, {"result": a + 1})
