"""Network namespaces for the benchmark, and a long path between its command and its nodes. It needs Linux."""

import fcntl
import multiprocessing
import os
import select
import struct
import subprocess
import sys
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

_NODES_IP = "10.9.0.1"
_COMMAND_IP = "10.9.0.2"
_TUNSETIFF = 0x400454CA
_IFF_TUN_NO_PI = 0x1001
_MAX_PACKET_BYTES = 2000


@dataclass
class Network:
    """The address of the nodes, and the words that run a command at the other end of the path."""

    nodes_ip: str
    command_prefix: list[str]


def isolate() -> None:
    """Run this program again in a network namespace that has only loopback."""
    if "BENCH_ISOLATED" not in os.environ:
        os.execvpe("unshare", ["unshare", "-rn", sys.executable, *sys.argv], os.environ | {"BENCH_ISOLATED": "1"})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def _open_tunnel(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TUN_NO_PI))
    return device


def _relay(near: int, far: int, delay: float) -> None:
    other_end = {near: far, far: near}
    packets: deque[tuple[float, int, bytes]] = deque()
    while True:
        timeout = max(packets[0][0] - time.monotonic(), 0) if packets else None
        for device in select.select([near, far], [], [], timeout)[0]:
            packets.append((time.monotonic() + delay, other_end[device], os.read(device, _MAX_PACKET_BYTES)))
        while packets and packets[0][0] <= time.monotonic():
            _, device, packet = packets.popleft()
            os.write(device, packet)


def _configure(prefix: list[str], device: str, ip: str) -> None:
    for words in ("link set lo up", f"addr add {ip}/24 dev {device}", f"link set {device} txqueuelen 10000 up"):
        subprocess.run([*prefix, "ip", *words.split()], check=True)


@contextmanager
def with_round_trip(seconds: float) -> Iterator[Network]:
    """Yield a network in which the command is that far from the nodes, which stay close to each other."""
    if seconds == 0:
        yield Network("127.0.0.1", [])
        return
    near, far = _open_tunnel("near"), _open_tunnel("far")
    relay = multiprocessing.get_context("fork").Process(target=_relay, args=(near, far, seconds / 2), daemon=True)
    holder_command = ["unshare", "-n", "sh", "-c", "echo; exec cat"]  # The namespace lasts until its input ends.
    with subprocess.Popen(holder_command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout
        holder.stdout.readline()
        prefix = ["nsenter", "-t", str(holder.pid), "-n"]
        subprocess.run(["ip", "link", "set", "far", "netns", str(holder.pid)], check=True)
        _configure([], "near", _NODES_IP)
        _configure(prefix, "far", _COMMAND_IP)
        relay.start()
        try:
            yield Network(_NODES_IP, prefix)
        finally:
            relay.kill()
            relay.join()
            os.close(near)
            os.close(far)
