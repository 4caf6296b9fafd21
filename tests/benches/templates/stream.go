// Answers `GET /events` with one event and then sleeps. Other requests get the event and end.
package export_wasi_http_incoming_handler

import (
	"time"

	wit "go.bytecodealliance.org/pkg/wit/types"

	. "example.com/stream/build/wasi_http_types"
)

const sleep = 600 * time.Second

// Handle answers a request.
func Handle(request *IncomingRequest, out *ResponseOutparam) {
	response := MakeOutgoingResponse(MakeFields())
	body := response.Body().Ok()
	ResponseOutparamSet(out, wit.Ok[*OutgoingResponse, ErrorCode](response))

	stream := body.Write().Ok()
	if stream.BlockingWriteAndFlush([]byte("data: Hello\n\n")).IsOk() && request.PathWithQuery().SomeOr("/") == "/events" {
		time.Sleep(sleep)
	}

	stream.Drop()
	OutgoingBodyFinish(body, wit.None[*Fields]())
}
