"""Sends the requests of exchanges.txt to nginx, and writes its answers there. README.md says more."""
import pathlib, re, shutil, socket, socketserver, subprocess, tempfile, threading, time

HERE = pathlib.Path(__file__).parent
# The same headers as in ../proxy/recorded.rs.
OF_RESPONSE = re.compile(r"location:|www-authenticate:|access-control-")
OF_BACKEND = re.compile(r"host:|authorization:|proxy:|x-forwarded-prefix:|[^:]*[_.]")


def headers(lines, wanted):
    lines = [name.lower() + ":" + value for name, _, value in (line.partition(":") for line in lines)]
    return sorted(filter(wanted.match, lines))


class Echo(socketserver.StreamRequestHandler):
    def handle(self):
        head = b"".join(iter(self.rfile.readline, b"\r\n"))
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(head), head))


def exchange(port, request):
    with socket.create_connection(("127.0.0.1", port), 10) as stream:
        stream.sendall("\r\n".join([request[0] + " HTTP/1.1", *request[1:], "connection: close", "", ""]).encode())
        head, _, body = stream.makefile("rb").read().decode().partition("\r\n\r\n")
    status, *rest = head.splitlines()
    lines = ["> " + line for line in request] + ["< " + line for line in [status.split()[1], *headers(rest, OF_RESPONSE)]]
    if status.split()[1] == "200":
        first, *rest = body.splitlines()
        lines += ["= " + line for line in [first.removesuffix(" HTTP/1.1"), *headers(rest, OF_BACKEND)]]
    return "\n".join(lines)


with tempfile.TemporaryDirectory() as directory:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    configuration = (HERE / "nginx.conf").read_text().replace("DIRECTORY", directory).replace("PORT", str(port))
    pathlib.Path(directory, "nginx.conf").write_text(configuration)
    shutil.copy(HERE / "htpasswd", directory)
    threading.Thread(target=socketserver.UnixStreamServer(directory + "/backend", Echo).serve_forever, daemon=True).start()

    nginx = subprocess.Popen(["nginx", "-e", directory + "/log", "-p", directory, "-c", directory + "/nginx.conf"])
    try:
        while nginx.poll() is None and not pathlib.Path(directory, "pid").exists():
            time.sleep(0.1)
        blocks = (HERE / "exchanges.txt").read_text().split("\n\n")
        requests = [[line[2:] for line in block.splitlines() if line.startswith("> ")] for block in blocks]
        (HERE / "exchanges.txt").write_text("\n\n".join(exchange(port, request) for request in requests) + "\n")
    finally:
        nginx.terminate()
        nginx.wait()
