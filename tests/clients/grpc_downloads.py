"""Serves a gRPC method that streams a download, or calls it until the standard input ends.

usage: grpc_downloads.py serve ADDRESS
       grpc_downloads.py call ADDRESS CERTIFICATE
"""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

MESSAGES = [bytes([at]) * 20_000 for at in range(10)]


def serve(address):
    method = grpc.unary_stream_rpc_method_handler(lambda request, context: iter(MESSAGES))
    server = grpc.server(ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler("grpc.Files", {"Get": method})])
    server.add_insecure_port(address)
    server.start()
    print("begun", flush=True)
    server.wait_for_termination()


def call(address, certificate):
    trust = grpc.ssl_channel_credentials(Path(certificate).read_bytes())
    channel = grpc.secure_channel(address, trust, [("grpc.ssl_target_name_override", "localhost")])
    get = channel.unary_stream("/grpc.Files/Get")
    waiting = threading.Thread(target=sys.stdin.read, daemon=True)
    waiting.start()
    assert list(get(b"", timeout=60)) == MESSAGES
    print("begun", flush=True)
    while waiting.is_alive():
        assert list(get(b"", timeout=60)) == MESSAGES


{"serve": serve, "call": call}[sys.argv[1]](*sys.argv[2:])
