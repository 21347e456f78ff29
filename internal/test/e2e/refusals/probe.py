# SPDX-License-Identifier: Apache-2.0
"""Prints the code of each step; see ../refusals_test.go."""

import logging
import sys

from kazoo.client import KazooClient
from kazoo.exceptions import ZookeeperError

logging.disable()
client = None


def run(op, path, data):
    global client
    if op == "connect":
        client = KazooClient(hosts=path, timeout=30)
        client.start(timeout=30)
    elif op in ("create", "ephemeral"):
        client.create(path, data, ephemeral=op == "ephemeral", include_data=True)
    elif op in ("multi-create", "multi-ephemeral"):
        txn = client.transaction()
        txn.check("/", -1)
        txn.create(path, data, ephemeral=op == "multi-ephemeral")
        result = txn.commit()[1]
        if isinstance(result, Exception):
            raise result
    elif op == "set":
        client.set(path, data)
    elif op == "watch":
        client.get(path, watch=lambda event: None)
    elif op == "reconfig":
        client.reconfig(None, "99", None)


for i in range(1, len(sys.argv), 3):
    try:
        run(sys.argv[i], sys.argv[i + 1], bytes(int(sys.argv[i + 2])))
        print(0, flush=True)
    except ZookeeperError as e:
        print(e.code, flush=True)
