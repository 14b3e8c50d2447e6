"""A relay between consumers and RabbitMQ that notes when messages are acknowledged.

    acks.py PORT BROKER_PORT

Prints, when it is told to end by SIGTERM, the item of each message and the time of its
acknowledgement.  Until then it keeps what passes without a look at it, to be quick."""
import contextlib
import re
import signal
import socket
import struct
import sys
import threading
import time

METHOD, BODY = 1, 3
DELIVER, ACK = (60, 60), (60, 80)
PROTOCOL = b"AMQP\x00\x00\x09\x01"  # what a client says first


def carry(source, target, passed):
    with contextlib.suppress(OSError):  # the consumer was killed
        while data := source.recv(65536):
            passed.append((time.time(), data))
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)


def frames(passed):
    """When each frame had come in, its type, channel and payload."""
    buffer = b""
    for at, data in passed:
        buffer = (buffer + data).removeprefix(PROTOCOL)
        while len(buffer) >= 7:
            kind, channel, size = struct.unpack_from(">BHI", buffer)
            if len(buffer) < size + 8:
                break
            yield at, kind, channel, buffer[7:7 + size]
            buffer = buffer[size + 8:]


def acknowledged(answers, questions):
    """The items of a connection's messages, and when the last of each was acknowledged."""
    tags, items = {}, {}
    for _, kind, channel, payload in frames(answers):
        if kind == METHOD and struct.unpack_from(">HH", payload) == DELIVER:
            tags[channel] = struct.unpack_from(">Q", payload, 5 + payload[4])[0]
        elif kind == BODY and (item := re.search(rb'"item":\s*(\d+)', payload, re.IGNORECASE)):
            items[channel, tags[channel]] = int(item[1])
    for at, kind, channel, payload in frames(questions):
        if kind == METHOD and struct.unpack_from(">HH", payload) == ACK:
            last, several = struct.unpack_from(">Q?", payload, 4)
            for key in [k for k in items if k == (channel, last) or several and k[0] == channel and k[1] <= last]:
                yield items.pop(key), at


def end(*_):
    for answers, questions in connections:
        for item, at in acknowledged(answers, questions):
            print(item, at, sep="\t")
    sys.exit()


connections = []
signal.signal(signal.SIGTERM, end)
listener = socket.create_server(("127.0.0.1", int(sys.argv[1])))
while True:
    client = listener.accept()[0]
    broker = socket.create_connection(("127.0.0.1", int(sys.argv[2])))
    answers, questions = [], []
    connections.append((answers, questions))
    for pair in ((broker, client, answers), (client, broker, questions)):
        pair[1].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        threading.Thread(target=carry, args=pair, daemon=True).start()
