//! Answers to questions: from the cluster's records, from the cache, or from other servers.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::{Mutex, RwLock};
use seam::Seam;
use tokio::sync::{OnceCell, Semaphore, SemaphorePermit, watch};

use crate::cache::{Cache, Freshness};
use crate::cluster::{ClusterRecords, FoundName};
use crate::configuration::{Configuration, Report};
use crate::message::{DnsAnswer, Question, Record, RecordType, ResponseCode};
use crate::metrics::DnsMetrics;
use crate::name::Name;
use crate::upstream::{Penalties, Upstreams};

/// Maximum number of aliases that are followed for one question.
pub const ALIASES_MAX: usize = 8;
/// Seconds for which clients remember an alias of the cluster.
const ALIAS_TTL: u32 = 5;
/// Maximum number of queries that wait for upstream servers.
const WAITING_MAX: usize = 1000;
/// Wait for other servers while there is an expired answer (RFC 8767, 5).
const STALE_PATIENCE: Duration = Duration::from_millis(1800);

/// A pending upstream query, shared by all clients that ask the same question.
type Flight = Arc<OnceCell<Option<Arc<DnsAnswer>>>>;

/// A resolver for the pods of a node.
#[derive(Debug)]
pub struct Resolver {
    pub(crate) seam: Seam,
    pub(crate) metrics: DnsMetrics,
    cluster: RwLock<ClusterRecords>,
    /// Namespaces and names of the Services of the last configuration.
    configured: Mutex<HashSet<(String, String)>>,
    upstreams: ArcSwap<Upstreams>,
    cache: Cache,
    penalties: Penalties,
    flights: Mutex<HashMap<Question, Flight>>,
    waiting: Semaphore,
    /// Counter for the round-robin order of addresses in responses.
    turns: AtomicUsize,
    report: watch::Sender<Report>,
}

/// Result of a search among the names that are known here.
#[derive(Debug)]
pub(crate) enum Lookup {
    /// The answer is known.
    Answer(DnsAnswer),
    /// Other servers must be asked. The aliases that lead to their question belong to the answer.
    Ask { aliases: Vec<Record>, question: Question },
}

impl Resolver {
    /// A resolver that answers nothing until it is configured.
    #[must_use]
    pub fn new(seam: Seam) -> Self {
        Self {
            metrics: DnsMetrics::register(seam.metrics()),
            seam,
            cluster: RwLock::new(ClusterRecords::new(Name::root())),
            configured: Mutex::default(),
            upstreams: ArcSwap::default(),
            cache: Cache::default(),
            penalties: Penalties::default(),
            flights: Mutex::default(),
            waiting: Semaphore::new(WAITING_MAX),
            turns: AtomicUsize::new(0),
            report: watch::Sender::default(),
        }
    }

    /// Replaces the configuration. The cache stays, unless the upstream servers change.
    ///
    /// This blocks for long in a large cluster. The records are locked for one Service at a time, so queries continue.
    pub fn configure(&self, configuration: Configuration) {
        let Configuration { domain, is_complete, namespaces, services, upstreams } = configuration;
        let mut configured = self.configured.lock();
        self.set_upstreams(upstreams);
        if *self.cluster.read().domain() != domain {
            *self.cluster.write() = ClusterRecords::new(domain);
        }

        let mut removed = std::mem::replace(&mut *configured, HashSet::with_capacity(services.len()));
        for mut service in services {
            let records = service.take_records();
            let key = (service.namespace, service.name);
            if self.cluster.read().service(&key.0, &key.1) != Some(&records) {
                self.cluster.write().set_service(&key.0, &key.1, Some(records));
            }
            removed.remove(&key);
            configured.insert(key);
        }
        for (namespace, name) in removed {
            self.cluster.write().set_service(&namespace, &name, None);
        }

        let mut cluster = self.cluster.write();
        cluster.set_namespaces(namespaces.iter().map(String::as_str));
        cluster.set_complete(is_complete);
    }

    fn set_upstreams(&self, upstreams: Upstreams) {
        if **self.upstreams.load() != upstreams {
            self.upstreams.store(Arc::new(upstreams));
            self.cache.clear();
            self.report.send_modify(|report| report.looping_server = None);
        }
    }

    /// Reports an upstream server that sends our queries back to us.
    #[must_use]
    pub fn reports(&self) -> watch::Receiver<Report> {
        self.report.subscribe()
    }

    /// The round-robin position of the first address in the next response.
    pub(crate) fn next_turn(&self) -> usize {
        self.turns.fetch_add(1, Ordering::Relaxed)
    }

    /// Answers from what is known here.
    pub(crate) fn look_up(&self, question: &Question) -> Lookup {
        let mut aliases = Vec::new();
        let mut current = Cow::Borrowed(question);

        while aliases.len() <= ALIASES_MAX {
            let found = self.cluster.read().find(&current);
            match found {
                FoundName::Answer(answer) => return Lookup::Answer(follow(aliases, answer)),
                FoundName::Alias(target) => {
                    let (name, data) = (current.name.clone(), target.as_bytes().into());
                    aliases.push(Record { name, record_type: RecordType::CNAME, ttl: ALIAS_TTL, data });
                    if question.record_type == RecordType::CNAME {
                        return Lookup::Answer(follow(aliases, DnsAnswer::empty(ResponseCode::NO_ERROR)));
                    }
                    current.to_mut().name = target;
                }
                FoundName::Elsewhere => return self.look_up_cached(aliases, current),
            }
        }

        tracing::debug!(name = %question.name, "aliases of Services lead in a circle");
        Lookup::Answer(DnsAnswer::empty(ResponseCode::SERVER_FAILURE))
    }

    fn look_up_cached(&self, aliases: Vec<Record>, question: Cow<'_, Question>) -> Lookup {
        match self.cache.get(&question, self.seam.moment()) {
            Some(cached) if cached.freshness != Freshness::Expired => {
                self.metrics.count_hit(!cached.answer.answers.is_empty(), cached.freshness == Freshness::Excused);
                Lookup::Answer(follow(aliases, cached.aged()))
            }
            _ => {
                self.metrics.count_miss(self.cache.len());
                Lookup::Ask { aliases, question: question.into_owned() }
            }
        }
    }

    /// Reserves a slot for a query that waits for upstream servers; `None` if all are in use.
    pub(crate) fn wait_for_others(&self) -> Option<SemaphorePermit<'_>> {
        self.waiting.try_acquire().ok()
    }

    /// Asks other servers. If none responds, an expired answer is better than none.
    pub(crate) async fn ask(self: &Arc<Self>, aliases: Vec<Record>, question: &Question, client: IpAddr) -> DnsAnswer {
        let expired = self.cache.get(question, self.seam.moment());
        let answer = match &expired {
            Some(_) => self.refresh(question, client).await,
            None => self.join_flight(question, client).await,
        };

        let answer = match (answer, expired) {
            (Some(answer), _) => DnsAnswer::clone(&answer),
            (None, Some(expired)) => {
                self.cache.excuse(question, self.seam.moment());
                self.metrics.count_hit(!expired.answer.answers.is_empty(), true);
                expired.aged()
            }
            (None, None) => DnsAnswer::empty(ResponseCode::SERVER_FAILURE),
        };
        follow(aliases, answer)
    }

    /// Queries the upstream servers for a client that waits only briefly, because there is an expired answer. The query
    /// continues afterwards, or a slow server could never replace that answer.
    async fn refresh(self: &Arc<Self>, question: &Question, client: IpAddr) -> Option<Arc<DnsAnswer>> {
        let (resolver, question) = (Arc::clone(self), question.clone());
        let mut asked = Box::pin(async move { resolver.join_flight(&question, client).await });
        let answered = self.seam.timeout(STALE_PATIENCE, &mut asked).await;
        answered.unwrap_or_else(|_| {
            drop(self.seam.spawn("late DNS answer", async move { drop(asked.await) }));
            None
        })
    }

    /// Queries the upstream servers. Concurrent identical questions share one query.
    async fn join_flight(&self, question: &Question, client: IpAddr) -> Option<Arc<DnsAnswer>> {
        let (flight, is_first) = {
            let mut flights = self.flights.lock();
            let is_first = !flights.contains_key(question);
            (Arc::clone(flights.entry(question.clone()).or_default()), is_first)
        };

        let answer = flight.get_or_init(|| self.ask_upstreams(question)).await.clone();
        // Another waiter may have removed this flight already, and a later query may have started a new one.
        let mut flights = self.flights.lock();
        if flights.get(question).is_some_and(|current| Arc::ptr_eq(current, &flight)) {
            flights.remove(question);
        }
        drop(flights);

        // A server that we asked has asked us the same, and then nobody answered.
        if !is_first && answer.is_none() && self.upstreams.load().contains(client) {
            tracing::warn!(server = %client, name = %question.name, "upstream DNS server sends queries back to this node");
            self.report
                .send_modify(|report| *report = Report { looping_server: Some(client), loops: report.loops + 1 });
        }
        answer
    }

    async fn ask_upstreams(&self, question: &Question) -> Option<Arc<DnsAnswer>> {
        let upstreams = self.upstreams.load_full();
        match self.penalties.ask(&self.seam, upstreams.of(&question.name), question).await {
            Ok(answer) => {
                let answer = Arc::new(answer);
                self.cache.insert(question, &answer, self.seam.moment());
                Some(answer)
            }
            Err(error) => {
                tracing::debug!(%error, name = %question.name, "no upstream DNS server responds");
                None
            }
        }
    }
}

/// Puts the aliases that led to an answer before it.
fn follow(mut aliases: Vec<Record>, mut answer: DnsAnswer) -> DnsAnswer {
    if !aliases.is_empty() {
        aliases.append(&mut answer.answers);
        answer.answers = aliases;
    }
    answer
}

#[cfg(test)]
mod tests;
