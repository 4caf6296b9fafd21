# A request with a valid token reaches the backend, and the client gets its response.
env: {TOKEN_KEY: test-key}
request:
  method: POST
  path: /orders?express=true
  headers:
    authorization: Bearer ann.4102444800.c58c480d717ef2c9082028efa12c60566bbee928fb8743e98e2b145c8e2e6619
  body: one tea
backend: {status: 201, body: ordered}
want:
  request: {method: POST, path: /orders?express=true, body: one tea}
  response: {status: 201, body: ordered}
