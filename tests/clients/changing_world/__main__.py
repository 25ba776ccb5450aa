"""Takes a node through changes of its network, in an order that the seed decides. Every kind of caller must reach its server
within ten seconds after that is possible again, and no call may fail while only name servers do.

usage: unshare --net --mount --pid --kill-child --mount-proc python changing_world TROOP SEED
"""

import json
import os
import random
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from callers import KINDS, Client, configuration, serve
from network import ADDRESSES, IPV6, NAME_SERVERS, NAMESAKE, Network

RECOVERY = 10
A, AAAA = 1, 28


class Trial:
    def __init__(self, network, client):
        self.network, self.client, self.address, self.failures = network, client, ADDRESSES[0], 0

    def for_each(self, what, check, kinds=KINDS):
        with ThreadPoolExecutor(len(kinds)) as threads:
            results = dict(zip(kinds, threads.map(check, kinds)))
        failed = [f"{kind}, whose last call reached {self.client.reached.get(kind)}" for kind in kinds if results[kind] is None]
        self.failures += bool(failed)
        print(f"{what}: FAILED for {failed}" if failed else f"{what}: at most {max(results.values()):.1f} s", flush=True)

    def expect_recovery(self, what, address=None, kinds=KINDS):
        """Each caller must begin a series of five successful calls in time."""
        began = time.monotonic()

        def check(kind):
            while (waited := time.monotonic() - began) <= RECOVERY:
                if all(self.client.call(kind) == (address or self.address) for _ in range(5)):
                    return waited
                time.sleep(0.2)
            return None

        self.for_each(what, check, kinds)

    def expect_no_failure(self, what):
        end = time.monotonic() + 7

        def check(kind):
            longest = 0
            while (began := time.monotonic()) < end:
                if self.client.call(kind) != self.address:
                    return None
                longest = max(longest, time.monotonic() - began)
                time.sleep(0.1)
            return longest

        self.for_each(f"{what}, duration of a call", check)

    def move(self, what, verdict, ttl=600, rules=()):
        """Gives the names another address. They also have an IPv6 address, which is dead."""
        old, self.address = self.address, random.choice([other for other in ADDRESSES if other != self.address])
        self.network.publish([self.address, IPV6], ttl)
        self.network.filter(f"ip daddr {old} {verdict}", f"ip6 daddr {IPV6} drop", *rules)
        self.expect_recovery(what)

    def address_refuses(self):
        self.move("the name moves, and the old address refuses", "reject with tcp reset")

    def address_vanishes(self):
        self.move("the name moves, and the old address is silent", "drop")

    def connections_go_silent(self):
        with ThreadPoolExecutor(20) as threads:
            list(threads.map(self.client.call, sorted(KINDS * 20)))
        ports = ", ".join(self.network.open_ports(self.address) or ["1"])
        self.network.filter(f"tcp sport {{ {ports} }} ip daddr {self.address} drop")
        self.expect_recovery("open connections go silent")

    def name_disappears(self):
        self.network.publish([])
        self.network.filter(f"ip daddr {self.address} reject with tcp reset", f"ip6 daddr {IPV6} drop")
        with ThreadPoolExecutor(len(KINDS)) as threads:
            list(threads.map(self.client.call, KINDS * 3))
        self.move("the name comes back at another address", "drop")

    def only_ipv6_works(self):
        self.network.filter(f"ip daddr {self.address} drop")
        # Nothing tells a sender of datagrams that they are lost.
        self.expect_recovery("only the IPv6 address works", IPV6, [kind for kind in KINDS if "udp" not in kind])
        self.move("IPv4 works again, and IPv6 does not", "drop")

    def name_servers_fail(self):
        self.move("the name moves and gets a short TTL", "reject with tcp reset", ttl=2)
        for what, self.network.failing_types in [("SERVFAIL for A", [A]), ("SERVFAIL for both types", [A, AAAA])]:
            self.expect_no_failure(what)
        self.network.failing_types = []
        silence = f"ip daddr {self.network.listed[0]} drop"
        self.network.filter(silence)
        self.expect_no_failure("the first name server is silent")
        self.move("the name moves meanwhile, and the old address still answers", "accept", rules=[silence])

    def resolv_conf_changes(self):
        old = self.network.listed
        self.network.listed = [server for server in NAME_SERVERS if server not in old]
        self.network.list_servers()
        self.move("resolv.conf names other servers", "drop", rules=[f"ip daddr {server} drop" for server in old])

    def hosts_file_changes(self):
        Path("hosts").write_text(f"{NAMESAKE} {' '.join(KINDS)}\n")
        self.expect_recovery("the hosts file gets an entry", NAMESAKE)
        Path("hosts").write_text("")
        self.expect_recovery("the hosts file loses it")

    def grpc_is_slow(self):
        """Each of these calls causes a probe. A gRPC server would close the connection after three pings."""

        def check(_):
            began, calls = time.monotonic(), []
            for _ in range(6):
                calls.append(self.client.grpc.future(b"slow", timeout=20))
                time.sleep(1.5)
            is_kept = not any(call.exception() for call in calls) and len({call.result() for call in calls}) == 1
            return time.monotonic() - began if is_kept else None

        self.for_each("a slow gRPC server keeps its connection", check, ["grpc"])


def main(troop, seed):
    random.seed(seed)
    network = Network(KINDS)
    network.publish([ADDRESSES[0], IPV6])
    servers = [serve(address) for address in [*ADDRESSES, IPV6, NAMESAKE]]
    settings = {
        "KONG_DECLARATIVE_CONFIG_STRING": json.dumps(configuration()),
        "KONG_PROXY_LISTEN": "127.0.0.1:8000, 127.0.0.1:8002 http2",
        "KONG_ADMIN_GUI_LISTEN": "off",
        "KONG_STREAM_LISTEN": "127.0.0.1:9000, 127.0.0.1:9000 udp",
        "KONG_UNTRUSTED_LUA": "on",
        "KONG_NGINX_WORKER_PROCESSES": "1",
    }
    node = subprocess.Popen([troop, "start", "--data-dir", "data"], env=settings, stdout=subprocess.DEVNULL)
    trial = Trial(network, Client())
    grpc.channel_ready_future(trial.client.channel).result(60)
    trial.expect_recovery(f"TROOP_PROPERTY_SEED={seed}, the start")
    events = [
        trial.address_refuses, trial.address_vanishes, trial.connections_go_silent, trial.name_disappears, trial.only_ipv6_works,
        trial.name_servers_fail, trial.resolv_conf_changes, trial.hosts_file_changes, trial.grpc_is_slow,
    ]
    for event in random.sample(events, len(events)):
        event()
    node.kill()
    node.wait()
    for server in servers:
        server.stop(0)
    return trial.failures


with tempfile.TemporaryDirectory(prefix="troop-") as directory:
    os.chdir(directory)
    sys.exit(main(*sys.argv[1:]))
