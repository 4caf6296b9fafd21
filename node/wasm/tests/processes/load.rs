//! Servers with many requests at a time: the memory limit, idle streams, and probes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use wasm::{ExitReason, Reuse, WorkerSpec};

use crate::http::{TestServer, post, serve_guest};
use crate::instance_reuse::Client;
use crate::support::{TestEnv, reserve_port, spec};
use crate::worker::Worker;

/// The guest whose paths say how to use memory. It has 40 MiB of it from the start.
pub(crate) const GUEST: &str = "memory-cases.wasm";

/// A response that begins and then stays open.
const STREAM: &str = "/h/s600000";

/// Longest wait for a response.
const TIMEOUT: Duration = Duration::from_secs(60);

fn serve(mebibytes: u64, adjust: impl FnOnce(&mut WorkerSpec)) -> TestServer {
    serve_guest(GUEST, |spec| {
        spec.memory_limit = Some(mebibytes << 20);
        adjust(spec);
    })
}

fn send(port: u16, path: &str, headers: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let request = format!("POST {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

fn read_status(mut stream: &TcpStream) -> u16 {
    let mut line = [0; 12];
    stream.read_exact(&mut line).unwrap();
    String::from_utf8_lossy(&line[9..]).parse().unwrap()
}

/// Returns the status of a probe of a server that has no token.
pub(crate) fn probe(port: u16) -> u16 {
    read_status(&send(port, "/", "User-Agent: kube-probe/1.37\r\n"))
}

/// Sends requests at the same time, and returns their statuses.
pub(crate) fn statuses(port: u16, path: &str, count: usize) -> Vec<u16> {
    let streams: Vec<_> = (0..count).map(|_| send(port, path, "")).collect();
    streams.iter().map(read_status).collect()
}

/// Sends requests at the same time, and waits until all of their responses have begun.
pub(crate) fn open_streams(port: u16, path: &str, count: usize) -> Vec<TcpStream> {
    open_with_headers(port, path, "", count)
}

fn open_with_headers(port: u16, path: &str, headers: &str, count: usize) -> Vec<TcpStream> {
    let streams: Vec<_> = (0..count).map(|_| send(port, path, headers)).collect();
    assert!(streams.iter().all(|stream| read_status(stream) == 200));
    streams
}

/// Samples the anonymous memory of a process, which is what its cgroup could not reclaim.
pub(crate) struct MemoryWatch {
    is_done: Arc<AtomicBool>,
    sampler: JoinHandle<u64>,
}

impl MemoryWatch {
    pub(crate) fn start(pid: u32) -> Self {
        let read = move || {
            let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
            status.split_once("RssAnon:")?.1.split_whitespace().next()?.parse::<u64>().ok()
        };
        let (before, is_done) = (read().unwrap(), Arc::<AtomicBool>::default());
        let stop = Arc::clone(&is_done);
        let sampler = thread::spawn(move || {
            let mut peak = before;
            while let Some(now) = read().filter(|_| !stop.load(Ordering::Relaxed)) {
                peak = peak.max(now);
                thread::sleep(Duration::from_millis(2));
            }
            (peak - before) >> 10
        });
        Self { is_done, sampler }
    }

    /// Returns by how much the memory has grown at most.
    pub(crate) fn peak_mebibytes(self) -> u64 {
        self.is_done.store(true, Ordering::Relaxed);
        self.sampler.join().unwrap()
    }
}

pub(crate) fn untouched_memory_does_not_count() {
    // With the second limit, the memory of one instance is larger than the limit.
    for limit in [128, 32] {
        let server = serve(limit, |_| {});
        let _streams = open_streams(server.port, STREAM, 100);
        assert_eq!(post(server.port, "/t1", "").0, 200);
    }
}

pub(crate) fn requests_wait_for_memory() {
    let server = serve(128, |_| {});
    let memory = MemoryWatch::start(server.worker.id());
    // The last ones all start before any of them shows how much it needs.
    for path in ["/t30/s30", "/a50/s30", "/s50/t30/s30", "/s50/a50/s30"] {
        assert_eq!(statuses(server.port, path, 8), [200; 8], "{path}");
    }
    assert!((50..128).contains(&memory.peak_mebibytes()));
}

pub(crate) fn growing_requests_do_not_block_each_other() {
    let server = serve(128, |_| {});
    let memory = MemoryWatch::start(server.worker.id());
    assert_eq!(statuses(server.port, "/g20", 10), [200; 10]);
    assert!(memory.peak_mebibytes() < 128);
}

pub(crate) fn a_request_beyond_the_limit_fails_alone() {
    let server = serve(64, |_| {});
    let memory = MemoryWatch::start(server.worker.id());
    for path in ["/a100", "/g100"] {
        let greedy = send(server.port, path, "");
        assert_eq!(statuses(server.port, "/s10", 5), [200; 5]);
        assert_eq!(read_status(&greedy), 500);
        server.worker.wait_for_stderr(&format!("POST {path}: the instance exceeded its memory limit"));
    }

    // Beside open streams it is unknown whether the request would fit alone.
    let streams = open_streams(server.port, STREAM, 5);
    let greedy = send(server.port, "/g100", "");
    while greedy.set_nonblocking(true).and_then(|()| greedy.peek(&mut [0])).is_err() {
        assert_eq!(post(server.port, "/s10", "").0, 200);
    }
    assert_eq!(read_status(&greedy), 503);
    server.worker.wait_for_stderr("the container's memory is in use by other requests");
    assert!(memory.peak_mebibytes() < 64);
    drop(streams);
}

pub(crate) fn a_request_that_never_fits_is_told_to_retry() {
    let server = serve(128, |spec| spec.request_timeout = Some(Duration::from_secs(3)));
    // It begins first, so the other request holds the memory beyond its deadline.
    let mut waiting = send(server.port, "/s1500/a70", "");
    thread::sleep(Duration::from_millis(500));
    let _full = open_streams(server.port, "/a70/h/s600000", 1);

    let mut response = String::new();
    waiting.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 503 ") && response.contains("retry-after: 1"), "{response}");
    server.worker.wait_for_stderr("no memory became free within 3s");
}

pub(crate) fn idle_instances_release_memory_for_others() {
    let server = serve(128, |spec| {
        spec.reuse = Reuse::PerConnection;
        spec.concurrency = NonZeroU32::new(1);
    });
    let mut first = Client::connect(server.port);
    let mut second = Client::connect(server.port);
    assert_eq!([first.get("/a70").1, first.get("/a1").1], ["70", "71"]);
    assert_eq!(second.get("/a70").1, "70");
    assert_eq!(first.get("/a1").1, "1", "the idle instance of the first client was dropped");
}

pub(crate) fn a_thousand_streams_leave_room_for_requests() {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).unwrap();

    // Servers of WASI 0.2 and 0.3, which respond and then wait for the request's body.
    for guest in ["http-cases.wasm", "preview3-http.wasm"] {
        let server = serve_guest(guest, |spec| spec.request_timeout = Some(Duration::from_secs(600)));
        let mut streams = open_with_headers(server.port, "/relay", "Content-Length: 4\r\n", 1000);
        assert_eq!(post(server.port, "/other", ""), (200, "/other".to_owned()));

        for stream in streams.iter_mut().step_by(111) {
            let mut rest = String::new();
            stream.write_all(b"late").unwrap();
            stream.read_to_string(&mut rest).unwrap();
            assert!(rest.contains("\r\nlate\r\n"), "{guest}: {rest}");
        }
    }
}

pub(crate) fn a_probe_passes_a_full_queue() {
    let server = serve(128, |spec| {
        spec.concurrency = NonZeroU32::new(2);
        spec.probe_token = Some("token".to_owned());
    });
    let _streams = open_streams(server.port, STREAM, 2);
    let waiting: Vec<_> = (0..257).map(|_| send(server.port, "/", "User-Agent: kube-probe/1.37\r\n")).collect();
    server.worker.wait_for_stderr("all instances are busy");

    assert_eq!(read_status(&send(server.port, "/", "bireme-probe: guess\r\n")), 503);
    assert_eq!(read_status(&send(server.port, "/", "bireme-probe: token\r\n")), 200);
    drop(waiting);
}

pub(crate) fn a_probe_passes_a_full_connection_limit() {
    let server = serve(16, |spec| spec.probe_token = Some("token".to_owned()));
    // Their requests never begin, and they are too new to be evicted.
    let _silent: Vec<_> = (0..384).map(|_| TcpStream::connect(("127.0.0.1", server.port)).unwrap()).collect();
    assert_eq!(read_status(&send(server.port, "/", "bireme-probe: token\r\n")), 200);

    // Others are told to retry until the silent ones have had their time.
    let others = std::iter::repeat_with(|| read_status(&send(server.port, "/", "")));
    assert_eq!(others.take(10_000).find(|status| *status != 503), Some(200));
}

pub(crate) fn a_concurrency_that_cannot_be_provided_is_refused() {
    let env = TestEnv::new();
    let spec = WorkerSpec { port: Some(reserve_port()), concurrency: Some(NonZeroU32::MAX), ..spec(GUEST) };
    let exit = Worker::start(&spec, env.compiled(GUEST)).wait_exit().exit;
    assert_eq!(exit.reason, ExitReason::StartError);
    assert!(exit.message.contains("concurrency: 4294967295 is more than the "), "{}", exit.message);
}

pub(crate) fn uploads_stay_within_the_memory_limit() {
    const LIMIT: u64 = 64 << 20;
    let server = serve_guest("preview3-http.wasm", |spec| spec.memory_limit = Some(LIMIT));
    let anonymous_bytes = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.worker.id())).unwrap();
        let kibibytes = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.trim().strip_suffix(" kB"));
        kibibytes.unwrap().parse::<u64>().unwrap() << 10
    };
    let before = anonymous_bytes();

    // These clients read only after their uploads, so the relay's buffers fill up.
    let mut uploads: Vec<_> = (0..400).map(|_| send(server.port, "/relay", "Content-Length: 99000000\r\n")).collect();
    uploads.iter().for_each(|stream| stream.set_nonblocking(true).unwrap());
    let (part, mut rounds_without_progress) = (vec![7; 64 << 10], 0);
    while rounds_without_progress < 20 {
        let written: usize = uploads.iter_mut().filter_map(|stream| stream.write(&part).ok()).sum();
        rounds_without_progress = if written == 0 { rounds_without_progress + 1 } else { 0 };
        let used = anonymous_bytes().saturating_sub(before);
        assert!(used < LIMIT * 3 / 4, "the server uses {used} bytes");
        thread::sleep(Duration::from_millis(if written == 0 { 50 } else { 1 }));
    }

    drop(uploads);
    let body = "0123456789".repeat(3000);
    while post(server.port, "/relay", &body) != (200, body.clone()) {
        thread::sleep(Duration::from_millis(100));
    }
}

pub(crate) fn uploads_that_guests_buffer_do_not_stall_the_server() {
    let server = serve_guest("http-cases.wasm", |spec| spec.memory_limit = Some(64 << 20));
    let body = vec![7; 2 << 20];
    let upload = || {
        let mut stream = send(server.port, "/echo", &format!("Content-Length: {}\r\n", body.len()));
        let mut response = Vec::new();
        // A refused upload can end with a reset.
        drop(stream.write_all(&body).and_then(|()| stream.read_to_end(&mut response)));
        assert!(!response.starts_with(b"HTTP/1.1 504"));
        response.starts_with(b"HTTP/1.1 200") && response.len() > body.len()
    };
    let answered = thread::scope(|scope| {
        let uploads: Vec<_> = (0..60).map(|_| scope.spawn(upload)).collect();
        uploads.into_iter().map(|upload| upload.join().unwrap()).filter(|is_answered| *is_answered).count()
    });
    assert!(answered >= 10, "{answered} uploads were answered");
}
