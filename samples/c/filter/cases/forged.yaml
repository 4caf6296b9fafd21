# A token that was changed is refused. Without `want.request`, no request may reach the backend.
env: {TOKEN_KEY: test-key}
request:
  headers:
    authorization: Bearer bob.4102444800.c58c480d717ef2c9082028efa12c60566bbee928fb8743e98e2b145c8e2e6619
want:
  response: {status: 401}
