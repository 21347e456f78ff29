# SPDX-License-Identifier: Apache-2.0
"""For each address, user and password, prints whether the client may read /private. The user "-" does not use SASL."""

import logging
import sys
import threading

from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError

logging.disable()


def probe(address, user, password):
    options = None if user == "-" else {"mechanism": "DIGEST-MD5", "username": user, "password": password}
    client = KazooClient(hosts=address, timeout=30, sasl_options=options)
    connected = threading.Event()
    client.add_listener(lambda _: connected.set())
    try:
        client.start_async()  # start() can miss a connection that ends at once
        if not connected.wait(30):
            return "not connected"
        try:
            client.get("/private")
            result = "read"
        except NoAuthError:
            result = "denied"
        return result + (" with sasl" if options and client.sasl_cli.complete else "")
    except Exception:  # which one depends on when kazoo's thread sees the rejection
        return "rejected"
    finally:
        client.stop()
        client.close()


for i in range(1, len(sys.argv), 3):
    print(probe(*sys.argv[i:i + 3]))
