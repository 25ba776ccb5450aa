"""The official SDK of the Model Context Protocol as a client of `ai-mcp-proxy`, and as a server behind it."""

import contextlib
import socket
import threading
import unittest
from http.server import ThreadingHTTPServer

import httpx2
import uvicorn
from gateway import PROXY, TIMEOUT, Provider, create, unique
from mcp import Client
from mcp.client.streamable_http import streamable_http_client
from mcp.server.mcpserver import Context, MCPServer
from mcp.shared.exceptions import MCPError


def route(port, config):
    """Returns its URL, and the key of a consumer that may not call the tool `delete`."""
    name = unique("mcp")
    service = create("/services", url=f"http://127.0.0.1:{port}/mcp")
    create("/routes", name=name, paths=[f"/{name}"], service={"id": service["id"]})
    create("/consumers", username=name)
    create(f"/consumers/{name}/key-auth", key=name)
    create(f"/routes/{name}/plugins", name="key-auth")
    config["tools"].append({"name": "delete", "description": "Deletes all.", "acl": {"deny": [name]}})
    config["logging"] = {"log_statistics": True, "log_payloads": True, "log_audits": True}
    create(f"/routes/{name}/plugins?wait=all", name="ai-mcp-proxy", config=config)
    return f"http://{PROXY}/{name}", name


@contextlib.asynccontextmanager
async def connected(url, key, mode):
    async with (
        httpx2.AsyncClient(headers={"apikey": key}, timeout=TIMEOUT) as http,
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


class Mcp(unittest.IsolatedAsyncioTestCase):
    async def assert_only(self, client, name):
        self.assertEqual([tool.name for tool in (await client.list_tools()).tools], [name])
        with self.assertRaisesRegex(MCPError, "denied"):
            await client.call_tool("delete", {})

    async def test_an_api_is_served_as_tools(self):
        api = ThreadingHTTPServer(("127.0.0.1", 0), Provider)
        api.seen = []
        threading.Thread(target=api.serve_forever, daemon=True).start()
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
