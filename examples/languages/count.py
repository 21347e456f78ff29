# SPDX-License-Identifier: Apache-2.0
# Increments a shared counter 100 times, under a lock that the other programs use too. See main.go.
import os

from kazoo.client import KazooClient
from kazoo.recipe.lock import Lock

zk = KazooClient(hosts=os.environ.get("ZK_SERVERS", "127.0.0.1:2181"))
zk.start()
# extra_lock_patterns makes kazoo recognize the lock znodes of the Go and Java programs.
lock = Lock(zk, "/count/lock", extra_lock_patterns=["-lock-"])
for _ in range(100):
    with lock:
        number, _ = zk.get("/count")
        zk.set("/count", str(int(number) + 1).encode())
zk.stop()
