# A token that has expired is refused. Without `want.request`, no request may reach the backend.
env: {TOKEN_KEY: test-key}
request:
  headers:
    authorization: Bearer ann.1000000000.9a22d75e62a02849637bdb0c9262cc470ef29c9039c10d591726a43e1b8eb494
want:
  response: {status: 401}
