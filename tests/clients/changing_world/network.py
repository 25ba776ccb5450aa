"""The network of a private namespace: its addresses, packet filter, name servers and files."""

import os
import socket
import subprocess
import threading
from pathlib import Path

ADDRESSES = [f"127.1.0.{last}" for last in range(1, 5)]
IPV6 = "fd00::1"
NAMESAKE = "127.1.0.99"
NAME_SERVERS = [f"127.2.0.{last}" for last in range(1, 5)]
DNSMASQ = "127.2.0.53"


def run(*command, text=None):
    return subprocess.run(command, input=text, text=True, check=True, stdout=subprocess.PIPE).stdout


def in_background(work, *arguments):
    threading.Thread(target=work, args=arguments, daemon=True).start()


class Network:
    """dnsmasq answers all queries. The name servers in resolv.conf relay to it, and add SERVFAIL on request."""

    def __init__(self, names):
        assert os.getpid() == 1 and not run("ip", "link", "show", "up"), "this needs namespaces of its own"
        run("ip", "link", "set", "lo", "up")
        run("ip", "address", "add", IPV6, "dev", "lo", "nodad")
        for file in ["resolv.conf", "hosts"]:
            Path(file).touch()
            run("mount", "--bind", file, f"/etc/{file}")
        self.names, self.dnsmasq, self.failing_types, self.listed = names, None, [], NAME_SERVERS[:2]
        self.are_names_gone = False
        self.list_servers()
        for server in NAME_SERVERS:
            in_background(self.relay, server)

    def list_servers(self):
        Path("resolv.conf").write_text("search a.test b.test\n" + "".join(f"nameserver {ip}\n" for ip in self.listed))

    def publish(self, addresses, ttl=600):
        """Gives all names these addresses. While they keep existing, another host has their names in the next search domain."""
        # A lookup that has just been told that a name does not exist rightly takes the host in the next search domain.
        # So that host must not appear at the moment at which the name comes back.
        has_namesake = bool(addresses) and not self.are_names_gone
        self.are_names_gone = not addresses
        records = [(address, "a") for address in addresses] + [(NAMESAKE, "b")] * has_namesake
        Path("zone").write_text("".join(f"{ip} {name}.{domain}.test\n" for ip, domain in records for name in self.names))
        if self.dnsmasq:
            self.dnsmasq.kill()
            self.dnsmasq.wait()
        options = "--keep-in-foreground --conf-file=/dev/null --pid-file --user=root --no-resolv --no-hosts --local=/#/ --bind-interfaces"
        own = [f"--listen-address={DNSMASQ}", f"--local-ttl={ttl}", f"--addn-hosts={Path('zone').resolve()}"]
        self.dnsmasq = subprocess.Popen(["dnsmasq", *options.split(), *own])

    def filter(self, *rules):
        chain = "".join(f"{rule}\n" for rule in rules)
        run("nft", "-f", "-", text=f"flush ruleset\ntable inet t {{\nchain c {{\ntype filter hook input priority 0\n{chain}}}\n}}\n")

    def open_ports(self, address):
        """Returns the local ports of the open connections to an address."""
        lines = run("ss", "-Htn", "state", "established", "dst", address).splitlines()
        return {line.split()[2].rsplit(":", 1)[1] for line in lines}

    def relay(self, server):
        listener = socket.socket(type=socket.SOCK_DGRAM)
        listener.bind((server, 53))
        while True:
            query, client = listener.recvfrom(512)
            record_type = query[query.index(0, 12) + 2]
            if record_type in self.failing_types and b"\x01a\x04test" in query:
                listener.sendto(query[:2] + b"\x81\x82" + query[4:], client)
                continue
            with socket.socket(type=socket.SOCK_DGRAM) as upstream:
                upstream.settimeout(0.5)
                upstream.connect((DNSMASQ, 53))
                upstream.send(query)
                try:
                    listener.sendto(upstream.recv(512), client)
                except OSError:
                    # dnsmasq is restarting, and the query is lost.
                    continue
