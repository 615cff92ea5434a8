"""A network link with a delay, for kernels without netem. Unlike a proxy, it leaves TCP's windows in effect.

A packet to FAR comes back with its addresses swapped, so FAR:PORT is this machine's NEAR:PORT at a distance.
It needs a network namespace of its own.
"""

import fcntl
import multiprocessing
import os
import select
import struct
import subprocess
import time
from collections import deque

NEAR, FAR = "10.78.0.1", "10.78.0.2"
# From linux/if_tun.h.
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
# Large packets keep the cost per byte low.
MTU = 65_000


class DelayLine:
    def __init__(self) -> None:
        self.device = os.open("/dev/net/tun", os.O_RDWR)
        self.round_trip_ms = multiprocessing.RawValue("d", 0)
        fcntl.ioctl(self.device, TUNSETIFF, struct.pack("16sH", b"far", IFF_TUN | IFF_NO_PI))
        for words in [f"address add {NEAR}/24 dev far", f"link set far mtu {MTU} txqueuelen 10000 up"]:
            subprocess.run(["ip", *words.split()], check=True)
        multiprocessing.get_context("fork").Process(target=self.reflect, daemon=True).start()

    def reflect(self) -> None:
        queue: deque[tuple[float, memoryview]] = deque()
        while True:
            while queue and queue[0][0] <= time.monotonic():
                packet = queue.popleft()[1]
                # Both checksums are sums, which the swap does not change.
                os.writev(self.device, [packet[:12], packet[16:20], packet[12:16], packet[20:]])
            if select.select([self.device], [], [], max(0, queue[0][0] - time.monotonic()) if queue else None)[0]:
                packet = memoryview(os.read(self.device, MTU))
                if packet[0] >> 4 == 4:
                    queue.append((time.monotonic() + self.round_trip_ms.value / 2000, packet))
