"""An HTTP filter that admits requests with a signed token: `Authorization: Bearer USER.EXPIRY.SIGNATURE`."""

import hmac
import os
import time

import wit
from componentize_py_types import Ok
from wit.exports.wasi.http_v0_3 import Handler, handler
from wit.imports.wasi.http_v0_3 import handler as next_handler
from wit.imports.wasi.http_v0_3.types import Fields, Request, Response

PREFIX = b"Bearer "


def verified_user(values: list[bytes], key: bytes) -> bytes | None:
    """Returns the user of a valid token."""
    if len(values) != 1 or not values[0].startswith(PREFIX) or not key:
        return None
    claims, _, signature = values[0].removeprefix(PREFIX).rpartition(b".")
    if not hmac.compare_digest(signature, hmac.new(key, claims, "sha256").hexdigest().encode()):
        return None

    user, _, expiry = claims.rpartition(b".")
    return user if expiry.isdigit() and int(expiry) > time.time() else None


def with_user(request: Request, user: bytes) -> Request:
    """Returns the request with the header `x-user`. The body passes through without being read."""
    headers = request.get_headers().clone()
    headers.set("x-user", [user])
    method, scheme = request.get_method(), request.get_scheme()
    authority, path = request.get_authority(), request.get_path_with_query()

    _, received = wit.result_unit_wasi_http_v0_3_types_error_code_future(lambda: Ok(None))
    body, trailers = Request.consume_body(request, received)
    changed, _ = Request.new(headers, body, trailers, None)
    changed.set_method(method)
    changed.set_scheme(scheme)
    changed.set_authority(authority)
    changed.set_path_with_query(path)
    return changed


def unauthorized() -> Response:
    _, trailers = wit.result_option_wasi_http_v0_3_types_fields_wasi_http_v0_3_types_error_code_future(lambda: Ok(None))
    response, _ = Response.new(Fields(), None, trailers)
    response.set_status_code(401)
    return response


@handler.guest
class Filter(Handler):
    async def handle(self, request: Request) -> Response:
        user = verified_user(request.get_headers().get("authorization"), os.environ["TOKEN_KEY"].encode())
        if user is None:
            return unauthorized()
        return await next_handler.handle(with_user(request, user))
