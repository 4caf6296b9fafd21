//! TCP sockets of `wasi:sockets` that never block.

use std::cell::Cell;
use std::io::{self, ErrorKind, Read, Write};

use wasip2::io::poll::Pollable;
use wasip2::io::streams::{InputStream, OutputStream, StreamError};
use wasip2::sockets::instance_network::instance_network;
use wasip2::sockets::network::{ErrorCode, IpAddressFamily, IpSocketAddress, Ipv4SocketAddress};
use wasip2::sockets::tcp::TcpSocket;
use wasip2::sockets::tcp_create_socket::create_tcp_socket;

/// Listens on all IPv4 addresses of the pod.
pub fn listen(port: u16) -> Result<TcpSocket, ErrorCode> {
    let socket = create_tcp_socket(IpAddressFamily::Ipv4)?;
    // Connections inherit this, so clients that vanish are noticed.
    socket.set_keep_alive_enabled(true)?;
    let address = IpSocketAddress::Ipv4(Ipv4SocketAddress { port, address: (0, 0, 0, 0) });
    socket.start_bind(&instance_network(), address)?;
    socket.subscribe().block();
    socket.finish_bind()?;
    socket.start_listen()?;
    socket.subscribe().block();
    socket.finish_listen()?;
    Ok(socket)
}

/// An accepted connection. WASI requires that its fields are dropped in this order.
pub struct Connection {
    pub readable: Pollable,
    pub writable: Pollable,
    input: InputStream,
    output: OutputStream,
    _socket: TcpSocket,
    /// Allows one read, so that a fast client cannot keep the others waiting.
    pub may_read: Cell<bool>,
    /// Whether the last write has to be repeated when the connection is writable.
    pub is_full: Cell<bool>,
}

impl Connection {
    /// Returns the next connection that is waiting.
    pub fn accept(listener: &TcpSocket) -> Option<Self> {
        let (socket, input, output) = listener.accept().ok()?;
        let (readable, writable) = (input.subscribe(), output.subscribe());
        Some(Self { readable, writable, input, output, _socket: socket, may_read: false.into(), is_full: false.into() })
    }
}

/// A connection as `std::io` expects it.
pub struct Stream(pub std::rc::Rc<Connection>);

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.0.may_read.take() {
            return Err(ErrorKind::WouldBlock.into());
        }
        match self.0.input.read(buffer.len() as u64) {
            Ok(bytes) if bytes.is_empty() => Err(ErrorKind::WouldBlock.into()),
            Ok(bytes) => bytes.as_slice().read(buffer),
            Err(StreamError::Closed) => Ok(0),
            Err(error) => Err(io_error(error)),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = self.0.output.check_write().map_err(io_error)?;
        self.0.is_full.set(room == 0);
        if room == 0 {
            return Err(ErrorKind::WouldBlock.into());
        }
        let length = room.min(bytes.len() as u64) as usize;
        self.0.output.write(&bytes[..length]).map_err(io_error)?;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.output.flush().map_err(io_error)
    }
}

fn io_error(error: StreamError) -> io::Error {
    io::Error::other(error.to_string())
}
