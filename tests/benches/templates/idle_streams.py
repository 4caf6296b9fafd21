"""Usage: idle_streams.py ADDRESS PORT STREAMS TIMEOUT MEMORY_FILE

Opens streams, one after another, until there are enough or one fails. Prints the number of open streams, the growth of the
memory for each in KiB, the median latency of ordinary requests in ms without and with the streams, and why there are no more.
"""

import http.client
import socket
import statistics
import sys
import time
from pathlib import Path

ORDINARY_REQUESTS = 21
EVENT = b"data: Hello\n\n"

address, port, wanted, timeout, memory_file = sys.argv[1:]


class Failure(Exception):
    """A request that has failed. The message is one word for the table."""


def get(path):
    """Sends a request on a new connection, and reads the response up to its first event."""
    connection = http.client.HTTPConnection(address, int(port), timeout=int(timeout))
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        if response.status != 200:
            raise Failure(response.status)
        if response.read(len(EVENT)) != EVENT:
            raise Failure("closed")
    except socket.timeout:
        raise Failure("timeout") from None
    except (OSError, http.client.HTTPException):
        raise Failure("closed") from None
    return connection, response


def latency():
    samples = []
    for _ in range(ORDINARY_REQUESTS):
        start = time.monotonic()
        try:
            get("/")
        except Failure as failure:
            return failure
        samples.append(time.monotonic() - start)
        # A higher rate would make the server keep memory for further requests.
        time.sleep(0.06)
    return f"{statistics.median(samples) * 1000:.1f}"


def memory():
    """Returns the usage in bytes, or None if the container has exited."""
    try:
        return int(Path(memory_file).read_text())
    except OSError:
        return None


def is_open(connection, response):
    connection.sock.setblocking(False)
    try:
        # The end of the event's chunk can still be unread; anything after it ends the stream.
        if response.fp.peek() not in (b"", b"\r\n"):
            return False
        return connection.sock.recv(16, socket.MSG_PEEK) == b"\r\n"
    except BlockingIOError:
        return True
    except OSError:
        return False


latency_before, memory_before = latency(), memory()
streams, reason = [], "-"
try:
    while len(streams) < int(wanted):
        streams.append(get("/events"))
except Failure as failure:
    reason = failure

memory_after = memory()
latency_after = latency()
count = sum(is_open(*stream) for stream in streams)
if count < len(streams):
    reason = "ended"
is_valid = memory_before and memory_after and 0 < count == len(streams)
print(count, (memory_after - memory_before) // count // 1024 if is_valid else "-", latency_before, latency_after, reason)
