;; A server for WASI's release candidate of October 2023. The test replaces `@rc` with its version.
;;   /s/LABEL  opens a store, and responds with 200, or with 400 plus the number of the error.
;;   /h/HOST   sends a request, and responds with its status, or with 502 and the error.
;; Functions write their results to address 0.
(module
  (import "fermyon:spin/key-value@2.0.0" "[static]store.open" (func $open (param i32 i32 i32)))
  (import "wasi:http/types@0.2.0" "[constructor]fields" (func $released-fields (result i32)))
  (import "wasi:clocks/monotonic-clock@rc" "subscribe" (func $timer (param i64 i32) (result i32)))
  (import "wasi:io/poll@rc" "poll-list" (func $poll-list (param i32 i32 i32)))
  (import "wasi:io/poll@rc" "poll-one" (func $poll-one (param i32)))
  (import "wasi:io/streams@rc" "[method]output-stream.blocking-write-and-flush" (func $write (param i32 i32 i32 i32)))
  (import "wasi:io/streams@rc" "[resource-drop]output-stream" (func $drop-stream (param i32)))
  (import "wasi:http/outgoing-handler@rc" "handle" (func $send (param i32 i32 i32 i32 i32 i32 i32 i32 i32)))
  (import "wasi:http/types@rc" "[constructor]fields" (func $fields (param i32 i32) (result i32)))
  (import "wasi:http/types@rc" "[method]fields.append" (func $append (param i32 i32 i32 i32 i32)))
  (import "wasi:http/types@rc" "[method]incoming-request.path-with-query" (func $path (param i32 i32)))
  (import "wasi:http/types@rc" "[method]incoming-request.headers" (func $request-headers (param i32) (result i32)))
  (import "wasi:http/types@rc" "[resource-drop]incoming-request" (func $drop-request (param i32)))
  (import "wasi:http/types@rc" "[constructor]outgoing-request"
    (func $request (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32) (result i32)))
  (import "wasi:http/types@rc" "[method]future-incoming-response.subscribe" (func $subscribe (param i32) (result i32)))
  (import "wasi:http/types@rc" "[method]future-incoming-response.get" (func $get (param i32 i32)))
  (import "wasi:http/types@rc" "[method]incoming-response.status" (func $status (param i32) (result i32)))
  (import "wasi:http/types@rc" "[constructor]outgoing-response" (func $response (param i32 i32) (result i32)))
  (import "wasi:http/types@rc" "[method]outgoing-response.write" (func $body (param i32 i32)))
  (import "wasi:http/types@rc" "[method]outgoing-body.write" (func $stream (param i32 i32)))
  (import "wasi:http/types@rc" "[static]outgoing-body.finish" (func $finish (param i32 i32 i32)))
  (import "wasi:http/types@rc" "[static]response-outparam.set" (func $set (param i32 i32 i32 i32 i32)))

  (memory (export "memory") 1)
  (data (i32.const 64) "/" "x-old" "yes" "host")
  (data (i32.const 96) "\41\00\00\00\05\00\00\00\46\00\00\00\03\00\00\00") ;; The header x-old: yes.
  (global $heap (mut i32) (i32.const 0))
  (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
    (global.set $heap (i32.add (global.get $heap) (i32.const 1024)))
    (global.get $heap))

  (func $headers (result i32) (local $fields i32)
    (local.set $fields (call $fields (i32.const 96) (i32.const 1)))
    ;; The header host: yes, which guests cannot set.
    (call $append (local.get $fields) (i32.const 73) (i32.const 4) (i32.const 70) (i32.const 3))
    (local.get $fields))

  (func $respond (param $out i32) (param $status i32) (param $text i32) (param $length i32)
    (local $response i32) (local $body i32) (local $stream i32)
    (local.set $response (call $response (local.get $status) (call $headers)))
    (call $body (local.get $response) (i32.const 0))
    (local.set $body (i32.load (i32.const 4)))
    (call $set (local.get $out) (i32.const 0) (local.get $response) (i32.const 0) (i32.const 0))

    (call $stream (local.get $body) (i32.const 0))
    (local.set $stream (i32.load (i32.const 4)))
    (call $write (local.get $stream) (local.get $text) (local.get $length) (i32.const 0))
    (call $drop-stream (local.get $stream))
    (call $finish (local.get $body) (i32.const 0) (i32.const 0)))

  (func $use-store (param $out i32) (param $label i32) (param $length i32)
    (call $open (local.get $label) (local.get $length) (i32.const 0))
    (call $respond (local.get $out)
      (select (i32.add (i32.const 400) (i32.load8_u (i32.const 4))) (i32.const 200) (i32.load8_u (i32.const 0)))
      (local.get $label) (local.get $length)))

  (func $use-host (param $out i32) (param $host i32) (param $length i32) (local $future i32)
    (call $send
      (call $request
        (i32.const 0) (i32.const 0) (i32.const 0)               ;; GET
        (i32.const 1) (i32.const 64) (i32.const 1)              ;; /
        (i32.const 1) (i32.const 0) (i32.const 0) (i32.const 0) ;; HTTP
        (i32.const 1) (local.get $host) (local.get $length)
        (call $headers))
      (i32.const 1) (i32.const 1) (i32.const 60000) (i32.const 1) (i32.const 60000) (i32.const 0) (i32.const 0) ;; Timeouts
      (i32.const 0))
    (local.set $future (i32.load (i32.const 4)))

    (i32.store (i32.const 32) (call $subscribe (local.get $future)))
    (call $poll-list (i32.const 32) (i32.const 1) (i32.const 0))
    (call $get (local.get $future) (i32.const 0))
    (if (i32.load8_u (i32.const 8))
      (then (call $respond (local.get $out) (i32.const 502) (i32.load (i32.const 16)) (i32.load (i32.const 20))))
      (else (call $respond (local.get $out) (call $status (i32.load (i32.const 12))) (local.get $host) (local.get $length)))))

  (func (export "wasi:http/incoming-handler@rc#handle") (param $request i32) (param $out i32)
    (local $argument i32) (local $length i32)
    (drop (call $released-fields))
    (call $poll-one (call $timer (i64.const 1000) (i32.const 0)))

    (call $path (local.get $request) (i32.const 0))
    (local.set $argument (i32.add (i32.load (i32.const 4)) (i32.const 3)))
    (local.set $length (i32.sub (i32.load (i32.const 8)) (i32.const 3)))
    ;; The headers outlive their request.
    (drop (call $request-headers (local.get $request)))
    (call $drop-request (local.get $request))
    (if (i32.eq (i32.load8_u offset=1 (i32.load (i32.const 4))) (i32.const 0x73))
      (then (call $use-store (local.get $out) (local.get $argument) (local.get $length)))
      (else (call $use-host (local.get $out) (local.get $argument) (local.get $length))))))
