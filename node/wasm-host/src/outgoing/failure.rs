//! Failures of outgoing requests, and their `wasi:http` error codes.

use std::error::Error as StdError;
use std::io;

use wasmtime_wasi_http::Error;

use super::proxy::TunnelError;

/// A hostname that cannot be resolved.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct LookupError(io::Error);

/// Marks an error as that of a DNS lookup.
pub fn lookup_error(cause: io::Error) -> io::Error {
    io::Error::new(cause.kind(), LookupError(cause))
}

/// A connection that cannot be opened.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    #[error("the container has too many connections")]
    Limit,
    #[error("the container's CAs cannot be read")]
    TrustStore(#[source] io::Error),
    #[error("the host is not a valid TLS server name")]
    ServerName,
    #[error("cannot connect")]
    Tcp(#[source] io::Error),
    #[error("the TLS handshake failed")]
    Tls(#[source] io::Error),
    #[error("no tunnel was opened")]
    Tunnel(#[source] TunnelError),
}

/// Reason why a request has no response.
pub(super) struct Failure {
    pub(super) error: Error,
    pub(super) retry: Retry,
}

/// Condition for sending a request again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retry {
    Never,
    /// The server closed a connection that had been idle, and may have processed the request.
    IfIdempotent,
    /// The server has not processed the request.
    Always,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { error, retry: Retry::Never }
    }
}

impl Failure {
    /// Classifies an error of hyper's client. `is_reused` says whether the connection has carried a response before.
    pub(super) fn of(error: &(dyn StdError + 'static), is_reused: bool) -> Self {
        if let Some(error) = find_cause::<ConnectError>(error) {
            return connect_error_code(error).into();
        }

        let http = find_cause::<hyper::Error>(error);
        let http2 = find_cause::<h2::Error>(error);
        if http.is_some_and(hyper::Error::is_canceled) || http2.is_some_and(is_unprocessed) {
            return Self { error: Error::ConnectionTerminated, retry: Retry::Always };
        }

        let transport = find_cause::<io::Error>(error).or_else(|| http2?.get_io());
        if let Some(error) = transport.and_then(tls_error_code) {
            return error.into();
        }
        if transport.is_some() || http.is_some_and(|error| error.is_incomplete_message() || error.is_closed()) {
            let retry = if is_reused { Retry::IfIdempotent } else { Retry::Never };
            return Self { error: Error::ConnectionTerminated, retry };
        }
        if http.is_some_and(hyper::Error::is_parse_too_large) {
            return Error::HttpResponseHeaderSectionSize(None).into();
        }
        Error::HttpProtocolError.into()
    }
}

fn find_cause<'a, T: StdError + 'static>(error: &'a (dyn StdError + 'static)) -> Option<&'a T> {
    std::iter::successors(Some(error), |error| (*error).source()).find_map(|error| error.downcast_ref())
}

/// Whether an HTTP/2 server guarantees that it has not processed the stream (RFC 9113, section 8.7).
fn is_unprocessed(error: &h2::Error) -> bool {
    let reason = if error.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM };
    error.is_remote() && error.reason() == Some(reason)
}

fn connect_error_code(error: &ConnectError) -> Error {
    match error {
        ConnectError::Limit => Error::ConnectionLimitReached,
        ConnectError::TrustStore(_) => Error::ConfigurationError,
        ConnectError::ServerName => Error::HttpRequestUriInvalid,
        ConnectError::Tunnel(_) => Error::DestinationUnavailable,
        ConnectError::Tcp(cause) => tcp_error_code(cause),
        ConnectError::Tls(cause) => tls_error_code(cause).unwrap_or(Error::TlsProtocolError),
    }
}

fn tcp_error_code(error: &io::Error) -> Error {
    let is_lookup = error.get_ref().is_some_and(|inner| inner.is::<LookupError>());
    match error.kind() {
        io::ErrorKind::TimedOut if is_lookup => Error::DnsTimeout,
        _ if is_lookup => Error::DnsError { rcode: None, info_code: None },
        io::ErrorKind::TimedOut => Error::ConnectionTimeout,
        io::ErrorKind::ConnectionRefused => Error::ConnectionRefused,
        io::ErrorKind::ConnectionReset => Error::ConnectionTerminated,
        io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable => Error::DestinationIpUnroutable,
        io::ErrorKind::PermissionDenied => Error::DestinationIpProhibited,
        io::ErrorKind::AddrNotAvailable => Error::DestinationUnavailable,
        // Errors of the process that connects for a plugin have only a message.
        kind => Error::Connect(io::Error::new(kind, error.to_string())),
    }
}

/// Returns the code of an error of rustls; `None` for other errors.
pub(super) fn tls_error_code(error: &io::Error) -> Option<Error> {
    Some(match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented => Error::TlsCertificateError,
        rustls::Error::AlertReceived(alert) => {
            Error::TlsAlertReceived { alert_id: Some(u8::from(*alert)), alert_message: Some(format!("{alert:?}")) }
        }
        _ => Error::TlsProtocolError,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_errors_have_their_own_codes() {
        let check = |error: ConnectError, expected: &str| {
            let failure = Failure::of(&error, false);
            assert!(format!("{:?}", failure.error).starts_with(expected), "{error:?}: {:?}", failure.error);
            assert_eq!(failure.retry, Retry::Never);
        };
        check(ConnectError::Tcp(lookup_error(io::Error::other("no such name"))), "DnsError");
        check(ConnectError::Tcp(lookup_error(io::ErrorKind::TimedOut.into())), "DnsTimeout");
        check(ConnectError::Tcp(io::ErrorKind::TimedOut.into()), "ConnectionTimeout");
        check(ConnectError::Tcp(io::ErrorKind::ConnectionRefused.into()), "ConnectionRefused");
        check(ConnectError::Tcp(io::ErrorKind::NetworkUnreachable.into()), "DestinationIpUnroutable");
        let tls = |error: rustls::Error| ConnectError::Tls(io::Error::other(error));
        check(tls(rustls::CertificateError::Expired.into()), "TlsCertificateError");
        check(tls(rustls::Error::AlertReceived(rustls::AlertDescription::HandshakeFailure)), "TlsAlertReceived");
        check(ConnectError::Tls(io::ErrorKind::UnexpectedEof.into()), "TlsProtocolError");
    }
}
