//! HTTP requests from the test's process.

use super::wait::LIMIT;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Sends a GET request and returns the whole response, with its head.
pub(crate) fn get(address: &str, port: u16, path: &str) -> String {
    get_host(address, port, "web", path)
}

/// Like [`get`], for a host.
pub(crate) fn get_host(address: &str, port: u16, host: &str, path: &str) -> String {
    try_get_host(address, port, host, path).unwrap()
}

/// Like [`get`], for a server that may not be there.
pub(crate) fn try_get(address: &str, port: u16, path: &str) -> io::Result<String> {
    try_get_host(address, port, "web", path)
}

/// Like [`get_host`], for a server that may not be there.
pub(crate) fn try_get_host(address: &str, port: u16, host: &str, path: &str) -> io::Result<String> {
    exchange(TcpStream::connect((address, port))?, host, path, LIMIT)
}

/// Returns the body of a complete response with status 200. Any other response is the text of the error.
pub(crate) fn get_body(address: &str, port: u16, path: &str, timeout: Duration) -> io::Result<String> {
    let stream = TcpStream::connect_timeout(&SocketAddr::new(address.parse().unwrap(), port), timeout)?;
    let response = exchange(stream, "web", path, timeout)?;
    complete_body(&response).ok_or_else(|| io::Error::other(response))
}

/// The body of a successful response, unless it was cut off. It must not contain CRLF.
pub(crate) fn complete_body(response: &str) -> Option<String> {
    let (head, body) = response.strip_prefix("HTTP/1.1 200")?.split_once("\r\n\r\n")?;
    if head.contains("chunked") {
        return Some(body.strip_suffix("0\r\n\r\n")?.split("\r\n").skip(1).step_by(2).collect());
    }

    let length = format!("content-length: {}", body.len());
    head.lines().any(|line| line.eq_ignore_ascii_case(&length)).then(|| body.to_owned())
}

fn exchange(mut stream: TcpStream, host: &str, path: &str, timeout: Duration) -> io::Result<String> {
    stream.set_read_timeout(Some(timeout))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}
