"""Greets whom a request names: `GET /NAME`."""

from urllib.parse import unquote, urlsplit

from spin_sdk.http import Handler, Request, Response


class HttpHandler(Handler):
    async def handle_request(self, request: Request) -> Response:
        name = unquote(urlsplit(request.uri).path[1:]) or "world"
        return Response(200, {"content-type": "text/plain; charset=utf-8"}, f"Hello, {name}, from Python!\n".encode())
