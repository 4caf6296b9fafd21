"""Answers `GET /events` with one event and then sleeps. Other requests get the event and end."""

import componentize_py_async_support
from componentize_py_types import Ok
from spin_sdk import wit
from spin_sdk.http import Handler
from spin_sdk.wit.imports import wasi_clocks_monotonic_clock_0_3_0 as clock
from spin_sdk.wit.imports.wasi_http_types_0_3_0 import Fields, Response

SLEEP_NANOSECONDS = 600 * 10**9


async def send(writer, sleeps):
    with writer:
        await writer.write_all(b"data: Hello\n\n")
        if sleeps:
            await clock.wait_for(SLEEP_NANOSECONDS)


class HttpHandler(Handler):
    async def handle(self, request):
        writer, body = wit.byte_stream()
        componentize_py_async_support.spawn(send(writer, request.get_path_with_query() == "/events"))
        _, trailers = wit.result_option_wasi_http_types_0_3_0_fields_wasi_http_types_0_3_0_error_code_future(lambda: Ok(None))
        return Response.new(Fields(), body, trailers)[0]
