"""A grpcio client of the service `etcd`. It never repeats a call.

`call` runs until SIGTERM, and appends a line for each call to /results/calls: TASK KIND OUTCOME.
`watch` opens 1,000 streams on one channel, and prints how they end.
"""
import collections
import http.client
import os
import signal
import socket
import struct
import sys
import threading
import time

import grpc

TIMEOUT_S = 60
# The offset of tcpi_total_retrans in Linux's struct tcp_info.
TOTAL_RETRANSMITS_AT = 100

channel = grpc.insecure_channel("etcd:2379")


def field(number, data):
    """Encodes a length-delimited field of Protocol Buffers."""
    length, head = len(data), [number << 3 | 2]
    while length > 127:
        head.append(length & 127 | 128)
        length >>= 7
    return bytes([*head, length]) + data


def read():
    """Reads without the leader. The request exceeds the 256 KiB that grpcio keeps for its own retry."""
    serializable = b"\x38\x01"
    request = field(1, b"k" * 300_000) + serializable
    channel.unary_unary("/etcdserverpb.KV/Range")(request, timeout=TIMEOUT_S)


def write():
    channel.unary_unary("/etcdserverpb.KV/Put")(field(1, b"key"), timeout=TIMEOUT_S)


def get(port, path):
    connection = http.client.HTTPConnection("etcd", port, timeout=TIMEOUT_S)
    connection.request("GET", path)
    response = connection.getresponse()
    assert b"etcd" in response.read() and response.status == 200, response.status
    connection.close()


def call_through_kernel():
    get(2381, "/metrics")


def call_through_ingress():
    get(2379, "/metrics")


def connect_at_once():
    """Fails if the first SYN to the member on this node is dropped."""
    with socket.create_connection((os.environ["LOCAL_MEMBER"], 2381), TIMEOUT_S) as connection:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TOTAL_RETRANSMITS_AT + 4)
    assert struct.unpack_from("I", info, TOTAL_RETRANSMITS_AT) == (0,), "the SYN was sent again"


def record(kind, *calls):
    outcome = "ok"
    try:
        for action in calls:
            action()
    except grpc.RpcError as error:
        outcome = f"{error.code().name} {error.details()}"
    except Exception as error:
        outcome = f"{error!r} in {action.__name__}"
    with open("/results/calls", "a") as results:
        results.write(f"{os.environ['TASK']} {kind} {outcome}\n")


def call():
    stopped = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopped.set())

    record("first", connect_at_once, call_through_kernel, call_through_ingress, read)
    while not stopped.wait(0.3):
        record("read", read)

    # By now, the nodes know that this task stops or that its service is removed.
    time.sleep(2)
    record("last", call_through_kernel, call_through_ingress, read)


def watch():
    start = channel.unary_stream("/etcdserverpb.Watch/Watch")
    streams = [start(field(1, field(1, b"key")), timeout=2 * TIMEOUT_S) for _ in range(1000)]
    for stream in streams:
        next(stream)
    write()
    assert all(b"key" in next(stream) for stream in streams)
    print("watching", flush=True)

    codes = collections.Counter()
    for stream in streams:
        try:
            next(stream)
        except grpc.RpcError as error:
            codes[error.code().name] += 1
    print(dict(codes))


{"call": call, "watch": watch}[sys.argv[1]]()
