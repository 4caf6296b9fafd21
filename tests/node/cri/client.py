"""A client of CRI out of its own proto file. Reads requests from standard input, one a line, and answers each with one line.

{"call": "RuntimeService/Version", "request": {...}}: {"answer": {...}}, or {"code": ..., "message": ...}
{"follow": "RuntimeService/GetContainerEvents", "request": {...}}: an answer for each message, for ever; {} first
{"open": URL, "protocol": ..., "input": ..., "until": ...}: a session over a WebSocket; {"0": text by channel, ...}
"""

import json
import os
import sys

sys.path.insert(0, os.environ["PROTO_FOLDER"])

import grpc
import websocket
from google.protobuf import json_format

LIMIT = 60  # seconds
messages, services = grpc.protos_and_services("runtime.proto")
# As crictl does: HTTP/2 has no name for a socket's path.
options = [("grpc.default_authority", "localhost")]
channel = grpc.insecure_channel("unix:" + os.environ["CRI_SOCKET"], options=options)


def say(answer):
    print(json.dumps(answer), flush=True)


def plain(message):
    answer = json_format.MessageToDict(
        message, preserving_proto_field_name=True, always_print_fields_with_no_presence=True
    )
    # What a command printed; JSON would have it in base64.
    for field in message.DESCRIPTOR.fields:
        if field.type == field.TYPE_BYTES:
            answer[field.name] = getattr(message, field.name).decode(errors="replace")
    return answer


def verb(name, request):
    service, method = name.split("/")
    kind = messages.DESCRIPTOR.services_by_name[service].methods_by_name[method].input_type
    message = json_format.ParseDict(request, getattr(messages, kind.name)())
    return getattr(getattr(services, service + "Stub")(channel), method), message


def session(url, protocol, text, until):
    """All that comes on each channel, until the server ends or a text has come."""
    socket = websocket.create_connection(url.replace("http:", "ws:"), subprotocols=[protocol], timeout=LIMIT)
    if text:
        socket.send_binary(b"\0" + text.encode())
    heard = {}
    while True:
        code, frame = socket.recv_data()
        if code == websocket.ABNF.OPCODE_CLOSE:
            break
        heard[frame[0]] = heard.get(frame[0], b"") + frame[1:]
        if until and until.encode() in heard[frame[0]]:
            break
    socket.close()
    return {str(number): said.decode(errors="replace") for number, said in heard.items()}


for line in sys.stdin:
    asked = json.loads(line)
    try:
        if "open" in asked:
            say(session(asked["open"], asked["protocol"], asked.get("input"), asked.get("until")))
        elif "follow" in asked:
            call, message = verb(asked["follow"], asked["request"])
            events = call(message)
            events.initial_metadata()
            say({})
            for event in events:
                say({"answer": plain(event)})
        else:
            call, message = verb(asked["call"], asked["request"])
            say({"answer": plain(call(message, timeout=LIMIT))})
    except grpc.RpcError as error:
        say({"code": error.code().name, "message": error.details()})
    except websocket.WebSocketException as error:
        say({"code": "WEBSOCKET", "message": str(error)})
