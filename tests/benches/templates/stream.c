// Answers `GET /events` with one event and then sleeps. Other requests get the event and end.

#include <string.h>
#include <unistd.h>

#include "http.h"

#define HTTP(name) wasi_http_types_##name
#define EVENT "data: Hello\n\n"
#define PATH "/events"
#define SLEEP_SECONDS 600

void exports_wasi_http_incoming_handler_handle(HTTP(own_incoming_request_t) request, HTTP(own_response_outparam_t) out) {
    http_string_t path;
    bool sleeps = HTTP(method_incoming_request_path_with_query)(HTTP(borrow_incoming_request)(request), &path)
        && path.len == strlen(PATH) && memcmp(path.ptr, PATH, path.len) == 0;
    HTTP(incoming_request_drop_own)(request);

    HTTP(own_outgoing_response_t) response = HTTP(constructor_outgoing_response)(HTTP(constructor_fields)());
    HTTP(own_outgoing_body_t) body;
    HTTP(method_outgoing_response_body)(HTTP(borrow_outgoing_response)(response), &body);
    HTTP(static_response_outparam_set)(out, &(HTTP(result_own_outgoing_response_error_code_t)){.val.ok = response});

    wasi_io_streams_own_output_stream_t stream;
    HTTP(method_outgoing_body_write)(HTTP(borrow_outgoing_body)(body), &stream);
    wasi_io_streams_method_output_stream_blocking_write_and_flush(wasi_io_streams_borrow_output_stream(stream),
        &(http_list_u8_t){(uint8_t *)EVENT, strlen(EVENT)}, &(wasi_io_streams_stream_error_t){0});
    if (sleeps) sleep(SLEEP_SECONDS);

    wasi_io_streams_output_stream_drop_own(stream);
    HTTP(static_outgoing_body_finish)(body, NULL, &(HTTP(error_code_t)){0});
}
