//! Exports one signal in batches over OTLP. Its task exists only while records wait, so an idle container sleeps.

use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderValue, Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody};

use super::otlp::{self, Record};
use super::settings::{Protocol, Settings};
use super::throttling::requested_pause;
use crate::outgoing::HttpClient;
use crate::output::Output;

/// Maximum number of records that wait. Further ones are dropped.
const MAX_QUEUED_RECORDS: usize = 2048;

/// Maximum size of the records that wait, in bytes.
const MAX_QUEUED_BYTES: usize = 4 << 20;

/// Maximum number of records in one export.
const MAX_BATCH_SIZE: usize = 512;

/// Maximum size of the records in one export, and so of one record, in bytes. Collectors accept 4 MiB by default.
pub(super) const MAX_BATCH_BYTES: usize = 1 << 20;

/// Minimum pauses before the retries of an export that failed temporarily.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(4)];

/// Maximum time by which the last export delays the end of a container.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum size of the collector's response in bytes.
const MAX_RESPONSE_SIZE: usize = 64 << 10;

/// gRPC status codes after which OTLP allows a retry.
const RETRYABLE_GRPC_CODES: [&str; 6] = ["1", "4", "10", "11", "14", "15"];

/// gRPC status code after which OTLP allows a retry only if the collector names a pause.
const RESOURCE_EXHAUSTED: &str = "8";

/// Exporter of one signal of a container.
pub(super) struct Exporter {
    pub(super) settings: Settings,
    /// The container's encoded `Resource`.
    pub(super) resource: Vec<u8>,
    client: Arc<HttpClient>,
    output: Output,
    queue: Mutex<Queue>,
    batch_is_full: Arc<Notify>,
    /// Interrupts an export that is still waiting when the container has stopped.
    stopped: Notify,
    /// Held during an export, so that a flush waits for it.
    exporting: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Queue {
    records: VecDeque<Record>,
    /// Total size of the records.
    bytes: usize,
    has_task: bool,
    /// End of the pause that the collector has asked for. It also applies to later batches.
    paused_until: Option<Instant>,
    /// Whether the log says that records were lost, and no export has emptied the queue since.
    is_loss_reported: bool,
    /// Whether the log says that data of the guest is ignored.
    is_rejection_reported: bool,
}

impl Queue {
    fn has_full_batch(&self) -> bool {
        self.records.len() >= MAX_BATCH_SIZE || self.bytes >= MAX_BATCH_BYTES
    }

    /// Adds a record if there is room, and returns whether there was.
    fn push(&mut self, record: Record) -> bool {
        let has_room = self.records.len() < MAX_QUEUED_RECORDS && self.bytes + record.size() <= MAX_QUEUED_BYTES;
        if has_room {
            self.bytes += record.size();
            self.records.push_back(record);
        }
        has_room
    }

    /// Removes the oldest records that fit into a batch.
    fn take_batch(&mut self) -> Vec<Record> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while batch.len() < MAX_BATCH_SIZE
            && let Some(record) = self.records.pop_front_if(|record| bytes + record.size() <= MAX_BATCH_BYTES)
        {
            bytes += record.size();
            batch.push(record);
        }
        self.bytes -= bytes;
        batch
    }
}

/// A failed export.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error(transparent)]
    Request(#[from] Error),
    #[error("no response in time")]
    Timeout,
    #[error("cannot read the response: {0}")]
    Response(String),
    #[error("HTTP status {status}")]
    HttpStatus { status: StatusCode, pause: Option<Duration> },
    #[error("gRPC status {code}")]
    GrpcStatus { code: String, pause: Option<Duration> },
}

impl ExportError {
    fn is_temporary(&self) -> bool {
        match self {
            Self::Request(_) | Self::Timeout => true,
            Self::Response(_) => false,
            Self::HttpStatus { status, .. } => matches!(status.as_u16(), 429 | 502..=504),
            Self::GrpcStatus { code, pause } => {
                RETRYABLE_GRPC_CODES.contains(&code.as_str()) || (code == RESOURCE_EXHAUSTED && pause.is_some())
            }
        }
    }

    /// Returns the time for which the collector wants no further export.
    fn pause(&self) -> Option<Duration> {
        match self {
            Self::HttpStatus { pause, .. } | Self::GrpcStatus { pause, .. } if self.is_temporary() => *pause,
            _ => None,
        }
    }
}

impl Exporter {
    pub(super) fn new(settings: Settings, client: Arc<HttpClient>, output: Output) -> Self {
        let exporting = tokio::sync::Mutex::default();
        Self {
            resource: otlp::encode_resource(&settings.resource),
            settings,
            client,
            output,
            queue: Mutex::default(),
            batch_is_full: Arc::default(),
            stopped: Notify::new(),
            exporting,
        }
    }

    /// Adds a record to the next batch.
    pub(super) fn enqueue(self: &Arc<Self>, record: Record) {
        if record.size() > MAX_BATCH_BYTES {
            return self.report_rejection(&format_args!("one of them exceeds {} MiB", MAX_BATCH_BYTES >> 20));
        }

        let mut queue = self.queue();
        let had_full_batch = queue.has_full_batch();
        if !queue.push(record) {
            drop(queue);
            return self.report_loss("the queue is full");
        }

        if queue.has_full_batch() && !had_full_batch {
            self.batch_is_full.notify_one();
        }
        // Spans also end while the runtime shuts down.
        if let Some(runtime) = tokio::runtime::Handle::try_current().ok().filter(|_| !queue.has_task) {
            queue.has_task = true;
            drop(queue);
            runtime.spawn(self.export_until_empty());
        }
    }

    /// Exports all records that wait, without retries.
    pub(super) async fn flush(&self) {
        let flushing = async { while self.export_batch(&[]).await {} };
        if timeout(FLUSH_TIMEOUT, flushing).await.is_err() {
            let is_paused = self.queue().paused_until.is_some_and(|end| end > Instant::now());
            self.report_loss(if is_paused {
                "the container stopped during a pause that the collector asked for"
            } else {
                "no response before the container stopped"
            });
            self.stopped.notify_one();
        }
    }

    /// Returns the task that exports batches. It does not keep the connections of a stopped container open.
    fn export_until_empty(self: &Arc<Self>) -> impl Future<Output = ()> + Send + use<> {
        let (exporter, batch_is_full) = (Arc::downgrade(self), Arc::clone(&self.batch_is_full));
        let delay = self.settings.delay;
        async move {
            loop {
                timeout(delay, batch_is_full.notified()).await.unwrap_or_default();
                let Some(exporter) = exporter.upgrade() else { return };
                tokio::select! {
                    _ = exporter.export_batch(&RETRY_DELAYS) => {}
                    () = exporter.stopped.notified() => return,
                }

                let mut queue = exporter.queue();
                if queue.records.is_empty() {
                    (queue.has_task, queue.records) = (false, VecDeque::new());
                    return;
                }
                if queue.has_full_batch() {
                    batch_is_full.notify_one();
                }
            }
        }
    }

    /// Exports the oldest records, and returns whether there were any.
    async fn export_batch(&self, retry_delays: &[Duration]) -> bool {
        let _exporting = self.exporting.lock().await;
        let Some(message) = self.take_batch() else { return false };

        let mut result = self.export(message.clone()).await;
        for delay in retry_delays {
            if result.as_ref().is_err_and(ExportError::is_temporary) {
                sleep(*delay).await;
                result = self.export(message.clone()).await;
            }
        }

        match result {
            Ok(()) => {
                let mut queue = self.queue();
                queue.is_loss_reported &= !queue.records.is_empty();
            }
            Err(error) => self.report_loss(&error.to_string()),
        }
        true
    }

    /// Removes the oldest records from the queue, and returns the body of a request with them.
    fn take_batch(&self) -> Option<Bytes> {
        let records = self.queue().take_batch();
        if records.is_empty() {
            return None;
        }

        let message = otlp::encode_request(&self.resource, records);
        Some(Bytes::from(match self.settings.protocol {
            Protocol::HttpProtobuf => message,
            // A flag for no compression, and the length.
            Protocol::Grpc => [&[0][..], &u32::try_from(message.len()).ok()?.to_be_bytes(), &message].concat(),
        }))
    }

    /// Sends one request, after the pause that the collector has asked for.
    async fn export(&self, message: Bytes) -> Result<(), ExportError> {
        let paused_until = self.queue().paused_until;
        if let Some(end) = paused_until {
            sleep_until(end).await;
        }

        let result = self.send(message).await;
        self.queue().paused_until =
            result.as_ref().err().and_then(ExportError::pause).map(|pause| Instant::now() + pause);
        result
    }

    async fn send(&self, message: Bytes) -> Result<(), ExportError> {
        let exchange = async {
            let request = self.request(message);
            let response = self.client.send(request, &self.settings.target, RequestOptions::default()).await?;
            let (head, body) = response.into_parts();
            let body = Limited::new(body, MAX_RESPONSE_SIZE).collect().await;
            if !head.status.is_success() {
                let pause = requested_pause(&head.headers, SystemTime::now());
                return Err(ExportError::HttpStatus { status: head.status, pause });
            }

            let body = body.map_err(|error| ExportError::Response(error.to_string()))?;
            // A gRPC response without a message has its status among the headers.
            let trailers = body.trailers().unwrap_or(&head.headers);
            let status = trailers.get("grpc-status");
            match (self.settings.protocol, status.and_then(|status| status.to_str().ok())) {
                (Protocol::HttpProtobuf, _) | (Protocol::Grpc, Some("0")) => Ok(()),
                (Protocol::Grpc, status) => Err(ExportError::GrpcStatus {
                    code: status.unwrap_or("missing").to_owned(),
                    pause: requested_pause(trailers, SystemTime::now()),
                }),
            }
        };
        timeout(self.settings.timeout, exchange).await.unwrap_or(Err(ExportError::Timeout))
    }

    fn request(&self, message: Bytes) -> Request<WasiBody> {
        let mut request = Request::new(Full::new(message).map_err(Error::from).boxed_unsync());
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.settings.url.clone();

        let headers = request.headers_mut();
        headers.clone_from(&self.settings.headers);
        let content_type = match self.settings.protocol {
            Protocol::HttpProtobuf => "application/x-protobuf",
            Protocol::Grpc => {
                headers.insert(TE, HeaderValue::from_static("trailers"));
                "application/grpc"
            }
        };
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        request
    }

    /// Logs the first loss of records since the exporter last worked.
    fn report_loss(&self, reason: &str) {
        if !std::mem::replace(&mut self.queue().is_loss_reported, true) {
            let (items, collector) = (self.settings.signal.items(), &self.settings.target);
            self.output
                .write_message(&format!("cannot export OpenTelemetry {items} to {collector}, dropping them: {reason}"));
        }
    }

    /// Logs the first time that data of the guest cannot be used.
    pub(super) fn report_rejection(&self, reason: &dyn Display) {
        if !std::mem::replace(&mut self.queue().is_rejection_reported, true) {
            let items = self.settings.signal.items();
            self.output.write_message(&format!("ignoring some OpenTelemetry {items} of the component: {reason}"));
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }
}

#[test]
fn queues_and_batches_are_limited_in_number_and_bytes() {
    for (size, batches) in [(1, [MAX_BATCH_SIZE; 4]), (MAX_BATCH_BYTES / 2, [2; 4]), (MAX_BATCH_BYTES, [1; 4])] {
        let (mut queue, items) = (Queue::default(), Bytes::from(vec![0; size]));
        while queue.push(Record { resource: Bytes::new(), scope: Bytes::new(), items: items.clone() }) {}

        assert!(queue.has_full_batch());
        assert_eq!(batches.map(|_| queue.take_batch().len()), batches);
        assert_eq!((queue.records.len(), queue.bytes), (0, 0));
    }
}
