//! HTTP of both candidates. That of November is almost the release.

use std::time::Duration;

use wasmtime::component::{ComponentType, Lift, Lower, Resource};
use wasmtime::{Result, format_err};
use wasmtime_wasi_http::p2::HeaderResult;
use wasmtime_wasi_http::p2::bindings::http::outgoing_handler::Host as _;
use wasmtime_wasi_http::p2::bindings::http::types::{
    self, ErrorCode, Fields, FutureTrailers, HeaderError, HostFields, HostFutureIncomingResponse, HostFutureTrailers,
    HostOutgoingBody, HostOutgoingRequest, HostOutgoingResponse, HostRequestOptions as _, HostResponseOutparam, Method,
    OutgoingRequest, OutgoingResponse, Scheme,
};
use wasmtime_wasi_http::{RequestOptions, WasiHttp, WasiHttpView};

use super::{Instance, borrow, function};
use crate::ComponentState;

/// The October candidate's predecessor of [`ErrorCode`].
#[derive(ComponentType, Lift, Lower)]
#[component(variant)]
enum Error {
    #[component(name = "invalid-url")]
    InvalidUrl(String),
    #[component(name = "timeout-error")]
    Timeout(String),
    #[component(name = "protocol-error")]
    Protocol(String),
    #[component(name = "unexpected-error")]
    Unexpected(String),
}

impl From<ErrorCode> for Error {
    fn from(code: ErrorCode) -> Self {
        let message = code.to_string();
        match code {
            ErrorCode::HttpRequestUriInvalid | ErrorCode::HttpRequestUriTooLong => Self::InvalidUrl(message),
            ErrorCode::DnsTimeout
            | ErrorCode::ConnectionTimeout
            | ErrorCode::ConnectionReadTimeout
            | ErrorCode::ConnectionWriteTimeout
            | ErrorCode::HttpResponseTimeout => Self::Timeout(message),
            ErrorCode::HttpProtocolError | ErrorCode::TlsProtocolError => Self::Protocol(message),
            _ => Self::Unexpected(message),
        }
    }
}

impl From<Error> for ErrorCode {
    fn from(error: Error) -> Self {
        let (Error::InvalidUrl(text) | Error::Timeout(text) | Error::Protocol(text) | Error::Unexpected(text)) = error;
        Self::InternalError(Some(text))
    }
}

/// The October candidate's options of a request, in milliseconds.
#[derive(ComponentType, Lift, Default)]
#[component(record)]
struct Timeouts {
    #[component(name = "connect-timeout-ms")]
    connect: Option<u32>,
    #[component(name = "first-byte-timeout-ms")]
    first_byte: Option<u32>,
    #[component(name = "between-bytes-timeout-ms")]
    between_bytes: Option<u32>,
}

impl From<Timeouts> for RequestOptions {
    fn from(timeouts: Timeouts) -> Self {
        let duration = |milliseconds: u32| Duration::from_millis(milliseconds.into());
        Self {
            connect_timeout: timeouts.connect.map(duration),
            first_byte_timeout: timeouts.first_byte.map(duration),
            between_bytes_timeout: timeouts.between_bytes.map(duration),
        }
    }
}

fn released_types(instance: &mut Instance<'_>) -> Result<()> {
    types::add_to_linker_instance::<_, WasiHttp>(instance, &types::LinkOptions::default(), ComponentState::http)?;
    crate::http_types::replace_in_preview2(instance)
}

pub(super) fn november_types(instance: &mut Instance<'_>) -> Result<()> {
    released_types(instance)?;
    function(instance, "[method]future-trailers.get", |state, (future,)| Ok((trailers(state, future)?,)))?;

    // Despite the names, the type of these values is a duration in nanoseconds.
    function(instance, "[method]request-options.connect-timeout-ms", |state, (options,)| {
        Ok((state.http().connect_timeout(options)?,))
    })?;
    function(instance, "[method]request-options.set-connect-timeout-ms", |state, (options, timeout)| {
        Ok((state.http().set_connect_timeout(options, timeout)?,))
    })?;
    function(instance, "[method]request-options.first-byte-timeout-ms", |state, (options,)| {
        Ok((state.http().first_byte_timeout(options)?,))
    })?;
    function(instance, "[method]request-options.set-first-byte-timeout-ms", |state, (options, timeout)| {
        Ok((state.http().set_first_byte_timeout(options, timeout)?,))
    })?;
    function(instance, "[method]request-options.between-bytes-timeout-ms", |state, (options,)| {
        Ok((state.http().between_bytes_timeout(options)?,))
    })?;
    function(instance, "[method]request-options.set-between-bytes-timeout-ms", |state, (options, timeout)| {
        Ok((state.http().set_between_bytes_timeout(options, timeout)?,))
    })
}

pub(super) fn october_types(instance: &mut Instance<'_>) -> Result<()> {
    released_types(instance)?;
    october_fields(instance)?;

    function(instance, "[constructor]outgoing-request", new_request)?;
    function(instance, "[method]outgoing-request.write", |state, (request,)| {
        Ok((HostOutgoingRequest::body(&mut state.http(), request)?,))
    })?;
    function(instance, "[method]future-incoming-response.get", |state, (future,)| {
        let ready = HostFutureIncomingResponse::get(&mut state.http(), future)?;
        Ok((ready.map(|taken| taken.map(|response| response.map_err(Error::from))),))
    })?;

    function(instance, "[constructor]outgoing-response", new_response)?;
    function(instance, "[method]outgoing-response.write", |state, (response,)| {
        Ok((HostOutgoingResponse::body(&mut state.http(), response)?,))
    })?;
    function(instance, "[static]response-outparam.set", |state, (outparam, response): (_, Result<_, Error>)| {
        HostResponseOutparam::set(&mut state.http(), outparam, response.map_err(ErrorCode::from))
    })?;

    function(instance, "[static]outgoing-body.finish", |state, (body, trailers)| {
        Ok(HostOutgoingBody::finish(&mut state.http(), body, trailers)?)
    })?;
    function(instance, "[method]future-trailers.get", |state, (future,)| match trailers(state, future)? {
        None => Ok((None,)),
        Some(Err(code)) => Ok((Some(Err(Error::from(code))),)),
        Some(Ok(fields)) => Ok((Some(Ok(fields.map_or_else(|| HostFields::new(&mut state.http()), Ok)?)),)),
    })
}

fn october_fields(instance: &mut Instance<'_>) -> Result<()> {
    function(instance, "[constructor]fields", |state, (entries,): (Vec<(String, Vec<u8>)>,)| {
        let fields = HostFields::new(&mut state.http())?;
        for (name, value) in entries {
            skip_forbidden(state.http().append(borrow(&fields), name, value))?;
        }
        Ok((fields,))
    })?;
    function(instance, "[method]fields.set", |state, (fields, name, values)| {
        skip_forbidden(HostFields::set(&mut state.http(), fields, name, values))
    })?;
    function(instance, "[method]fields.append", |state, (fields, name, value)| {
        skip_forbidden(state.http().append(fields, name, value))
    })?;
    function(instance, "[method]fields.delete", |state, (fields, name)| {
        skip_forbidden(state.http().delete(fields, name))
    })
}

/// Leaves out a header that belongs to the host, such as `Connection`. The candidate allowed those, and has no way to
/// return an error, so any other error is a trap.
fn skip_forbidden(result: HeaderResult<()>) -> Result<()> {
    let Err(error) = result else { return Ok(()) };
    match error.downcast()? {
        HeaderError::Forbidden => Ok(()),
        error => Err(format_err!("cannot change an HTTP header: {error}")),
    }
}

/// The method, path, scheme, authority and headers of a request.
type RequestHead = (Method, Option<String>, Option<Scheme>, Option<String>, Resource<Fields>);

fn new_request(state: &mut ComponentState, head: RequestHead) -> Result<(Resource<OutgoingRequest>,)> {
    let (method, path_with_query, scheme, authority, headers) = head;
    let headers = HostFields::clone(&mut state.http(), headers)?;
    let handle = HostOutgoingRequest::new(&mut state.http(), headers)?;

    // The parts are validated when the request is sent, where the guest can be given an error.
    let request = state.table.get_mut(&handle)?;
    request.method = method;
    request.path_with_query = path_with_query;
    request.scheme = scheme;
    // A URI needs an authority. One without a host stands for a relative URL.
    request.authority = authority.filter(|authority| !authority.is_empty()).or_else(|| Some(":80".to_owned()));
    Ok((handle,))
}

fn new_response(
    state: &mut ComponentState,
    (status, headers): (u16, Resource<Fields>),
) -> Result<(Resource<OutgoingResponse>,)> {
    let headers = HostFields::clone(&mut state.http(), headers)?;
    let response = HostOutgoingResponse::new(&mut state.http(), headers)?;
    state.table.get_mut(&response)?.status = status.try_into()?;
    Ok((response,))
}

/// The trailers of a body, if it has any.
type Trailers = Result<Option<Resource<Fields>>, ErrorCode>;

/// Returns the trailers once the body has ended.
fn trailers(state: &mut ComponentState, future: Resource<FutureTrailers>) -> Result<Option<Trailers>> {
    let ready = HostFutureTrailers::get(&mut state.http(), future)?;
    ready.transpose().map_err(|()| format_err!("the trailers of a body can be read only once"))
}

pub(super) fn outgoing_handler(instance: &mut Instance<'_>) -> Result<()> {
    function(instance, "handle", |state, (request, timeouts): (_, Option<Timeouts>)| {
        let options = state.table.push(RequestOptions::from(timeouts.unwrap_or_default()))?;
        let sent = state.http().handle(request, Some(options));
        match sent {
            Ok(response) => Ok((Ok(response),)),
            Err(error) => Ok((Err(Error::from(error.downcast()?)),)),
        }
    })
}
