//! Steady traffic: clients that send one request after another, and stop at their first failure.

use std::net::{IpAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::Context;

/// Time after which a request counts as lost. It is generous, because machines may be busy or emulated.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);
/// Pause between the requests of a client.
const PAUSE: Duration = Duration::from_millis(20);
/// Responses that show that a client is served. The first may have been on its way before.
const PROGRESS: u64 = 3;

/// Running clients, which stop when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    clients: Vec<Client>,
    is_stopped: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Client {
    name: &'static str,
    responses: Arc<AtomicU64>,
    thread: JoinHandle<anyhow::Result<()>>,
}

impl Traffic {
    /// Starts a client in the network namespace of the calling thread.
    pub(crate) fn add(&mut self, name: &'static str, mut request: impl FnMut() -> anyhow::Result<()> + Send + 'static) {
        let (responses, is_stopped) = (Arc::new(AtomicU64::new(0)), Arc::clone(&self.is_stopped));
        let count = Arc::clone(&responses);
        let thread = thread::spawn(move || {
            while !is_stopped.load(Ordering::Relaxed) {
                request().with_context(|| format!("{name} failed after {count:?} responses"))?;
                count.fetch_add(1, Ordering::Relaxed);
                thread::sleep(PAUSE);
            }
            Ok(())
        });
        self.clients.push(Client { name, responses, thread });
    }

    /// Waits until each client has had further responses. Fails if any request has failed so far.
    pub(crate) fn check(&mut self) -> anyhow::Result<()> {
        let goals: Vec<u64> = self.clients.iter().map(|client| client.responses() + PROGRESS).collect();
        loop {
            if let Some(failed) = self.clients.iter().position(|client| client.thread.is_finished()) {
                return self.clients.remove(failed).thread.join().unwrap();
            }
            if self.clients.iter().zip(&goals).all(|(client, goal)| client.responses() >= *goal) {
                return Ok(());
            }
            thread::sleep(PAUSE);
        }
    }

    /// Stops the clients and closes their connections. Returns a line with the number of responses for each.
    pub(crate) fn finish(mut self) -> anyhow::Result<String> {
        self.check()?;
        self.is_stopped.store(true, Ordering::Relaxed);

        let mut summary = String::new();
        for client in self.clients.drain(..) {
            summary += &format!("{}: {} responses\n", client.name, client.responses());
            client.thread.join().unwrap()?;
        }
        Ok(summary)
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }
}

impl Client {
    fn responses(&self) -> u64 {
        self.responses.load(Ordering::Relaxed)
    }
}

/// Opens a connection whose reads fail after [`PATIENCE`].
pub(crate) fn connect(address: IpAddr, port: u16) -> anyhow::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&(address, port).into(), PATIENCE).context("cannot connect")?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
