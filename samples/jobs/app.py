"""A queue of jobs. Clients submit text, and a worker outside of this component computes its checksum."""

import json
from urllib.parse import urlsplit

from spin_sdk import key_value
from spin_sdk.http import Handler, Request, Response
from spin_sdk.sqlite import Connection, RowResult, Value, Value_Integer, Value_Text
from spin_sdk.util import collect

SCHEMA = "CREATE TABLE IF NOT EXISTS jobs (id INTEGER PRIMARY KEY AUTOINCREMENT, text TEXT, claimed_at INTEGER DEFAULT 0)"

# One statement, so that two workers never get the same job. After a minute, the job of a failed worker is free again.
CLAIM = """
    UPDATE jobs SET claimed_at = unixepoch()
    WHERE id = (SELECT min(id) FROM jobs WHERE claimed_at < unixepoch() - 60)
    RETURNING id
"""


async def query(statement: str, *parameters: Value) -> list[object]:
    """Runs a statement in the default database, and returns the first column of its rows."""
    with await Connection.open_default() as database:
        _, rows, result = await database.execute(SCHEMA, [])
        await collect((rows, result))
        _, rows, result = await database.execute(statement, list(parameters))
        found: list[RowResult] = await collect((rows, result))
        return [getattr(row.values[0], "value", None) for row in found]


def respond(status: int, text: object = "") -> Response:
    return Response(status, {"content-type": "text/plain; charset=utf-8"}, str(text).encode())


async def job_status(job: int) -> Response:
    # The queue is read first, because a job leaves it only after its result is stored.
    is_queued = bool(await query("SELECT id FROM jobs WHERE id = ?", Value_Integer(job)))
    with await key_value.open_default() as results:
        checksum = await results.get(str(job))
    if checksum is None and not is_queued:
        return respond(404)

    status = {"id": job, "sha256": None if checksum is None else checksum.decode()}
    return Response(200, {"content-type": "application/json"}, json.dumps(status).encode())


class HttpHandler(Handler):
    async def handle_request(self, request: Request) -> Response:
        body = request.body or b""
        match request.method, urlsplit(request.uri).path.strip("/").split("/"):
            case "POST", ["jobs"]:
                text = Value_Text(body.decode(errors="replace"))
                return respond(201, *await query("INSERT INTO jobs (text) VALUES (?) RETURNING id", text))
            case "GET", ["jobs", job] if job.isdecimal():
                return await job_status(int(job))
            case "POST", ["claims"]:
                return respond(200, *await query(CLAIM))
            case "GET", ["jobs", job, "text"] if job.isdecimal():
                texts = await query("SELECT text FROM jobs WHERE id = ?", Value_Integer(int(job)))
                return respond(200 if texts else 404, *texts)
            case "POST", ["jobs", job, "result"] if job.isdecimal():
                with await key_value.open_default() as results:
                    await results.set(str(int(job)), body)
                await query("DELETE FROM jobs WHERE id = ?", Value_Integer(int(job)))
                return respond(200)
        return respond(404)
