//! Seats of one type of requests. Waiting requests are tasks.

use std::sync::Arc;
use std::time::Duration;

use api::flow::PriorityLevel;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::gauge::Gauge;
use seam::{Moment, Seam};
use tokio::sync::oneshot;

use super::metrics::{ClassMetrics, GaugeGuard};
use super::seats::{Allocation, Rejection, SeatRequest, SeatTable};

/// Seats of one type of requests, reads or writes.
#[derive(Debug)]
pub(super) struct SeatPool {
    seats: usize,
    wait: Duration,
    table: Mutex<SeatTable<oneshot::Sender<SeatGuard>>>,
    /// Requests in flight.
    running: Gauge,
    /// Waiting requests.
    queued: Gauge,
}

/// Frees the seats of a request when it is dropped.
#[derive(Debug)]
struct SeatGuard {
    pool: Arc<SeatPool>,
    /// `None` once the seats are free.
    request: Option<SeatRequest>,
}

/// A place among the requests in flight, which is free again once dropped.
#[derive(Debug)]
pub(crate) struct Seat {
    /// `None` in an exempt level.
    _seats: Option<SeatGuard>,
    _running: GaugeGuard,
    metrics: Option<Arc<ClassMetrics>>,
    width: i64,
    seam: Seam,
    started_at: Moment,
}

impl SeatPool {
    /// A pool with a longest `wait`. The gauges show running and waiting requests.
    pub(super) fn new(seats: usize, wait: Duration, (running, queued): (Gauge, Gauge)) -> Arc<Self> {
        Arc::new(Self { seats, wait, table: Mutex::new(SeatTable::new(seats)), running, queued })
    }

    /// Number of seats.
    pub(super) fn seats(&self) -> usize {
        self.seats
    }

    /// Replaces the priority levels.
    pub(super) fn configure(self: &Arc<Self>, levels: &[PriorityLevel]) {
        self.lock().configure(levels);
        self.seat_waiting();
    }

    /// Waits for seats.
    pub(super) async fn acquire(
        self: &Arc<Self>,
        request: SeatRequest,
        metrics: Option<Arc<ClassMetrics>>,
        seam: &Seam,
    ) -> Result<Seat, Rejection> {
        let arrived_at = seam.moment();
        let width = request.width;
        let seats = self.allocate(request, metrics.as_deref(), seam).await;
        let started_at = seam.moment();
        if let Some(metrics) = &metrics {
            metrics.record_wait(seats.as_ref().err().copied(), started_at.since(arrived_at));
        }
        let seats = seats?;
        let width = i64::try_from(width).unwrap_or(i64::MAX);
        if let Some(metrics) = &metrics {
            metrics.started(width);
        }
        let _running = GaugeGuard::new(&self.running);
        Ok(Seat { _seats: seats, _running, metrics, width, seam: seam.clone(), started_at })
    }

    async fn allocate(
        self: &Arc<Self>,
        request: SeatRequest,
        metrics: Option<&ClassMetrics>,
        seam: &Seam,
    ) -> Result<Option<SeatGuard>, Rejection> {
        let (waiter, receiver) = oneshot::channel();
        let allocation = self.lock().request(&request, || waiter);
        match allocation {
            Allocation::Exempt => return Ok(None),
            Allocation::Seated => return Ok(Some(SeatGuard { pool: Arc::clone(self), request: Some(request) })),
            Allocation::Rejected(why) => return Err(why),
            Allocation::Queued => {}
        }
        let _queued = (GaugeGuard::new(&self.queued), metrics.map(|metrics| GaugeGuard::new(&metrics.queued)));
        match seam.timeout(self.wait, receiver).await {
            Ok(Ok(seats)) => Ok(Some(seats)),
            Ok(Err(_)) | Err(_) => Err(Rejection::TimeOut),
        }
    }

    /// Gives free seats to waiting requests.
    fn seat_waiting(self: &Arc<Self>) {
        while let Some((waiter, request)) = self.next_waiting() {
            let seats = SeatGuard { pool: Arc::clone(self), request: Some(request) };
            // A request that gives up just now returns its seats.
            if let Err(mut returned) = waiter.send(seats)
                && let Some(request) = returned.request.take()
            {
                self.lock().release(&request);
            }
        }
    }

    /// The next request that still waits.
    fn next_waiting(&self) -> Option<(oneshot::Sender<SeatGuard>, SeatRequest)> {
        let mut table = self.lock();
        loop {
            let (waiter, request) = table.next()?;
            if !waiter.is_closed() {
                return Some((waiter, request));
            }
            table.release(&request);
        }
    }

    fn lock(&self) -> MutexGuard<'_, SeatTable<oneshot::Sender<SeatGuard>>> {
        self.table.lock()
    }
}

impl Drop for SeatGuard {
    fn drop(&mut self) {
        if let Some(request) = self.request.take() {
            self.pool.lock().release(&request);
            self.pool.seat_waiting();
        }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        if let Some(metrics) = &self.metrics {
            metrics.ended(self.width, self.seam.moment().since(self.started_at));
        }
    }
}
