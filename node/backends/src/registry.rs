//! The backends of one container, opened on first use.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::blobs::BlobStore;
use crate::blobs::s3::S3Store;
use crate::config::{BlobConfig, BrokerConfig, DEFAULT_LABEL, KeyValueConfig, LlmConfig, RuntimeConfig};
use crate::default_store::{self, ContainerFiles, DefaultStore, Location, StoreFiles};
use crate::key_value::KeyValueStore;
use crate::key_value::nats::NatsStore;
use crate::key_value::redis::RedisStore;
use crate::messaging::Broker;
use crate::messaging::nats::NatsBroker;
use crate::messaging::redis::RedisBroker;
use crate::nats::NatsServer;
use crate::postgres::{Address, Pool};
use crate::redis::{RedisAddress, RedisClient, RedisServers, RedisSession, SessionError};
use crate::sql::{SqlLimits, SqliteConnection};
use crate::{Error, Network, Result, mqtt, mysql};

/// The backends of one container, shared by all its instances. Creating it opens nothing.
pub struct Backends {
    config: RuntimeConfig,
    network: Arc<dyn Network>,
    location: Option<Location>,
    default_store: OnceCell<Arc<dyn DefaultStore>>,
    files: Option<StoreFiles>,
    always_uses_files: bool,

    key_value_stores: Opened<dyn KeyValueStore>,
    brokers: Opened<dyn Broker>,
    redis_servers: RedisServers,
    mqtt_clients: mqtt::Clients,

    postgres: OnceLock<Pool>,
    mysql: OnceLock<mysql::Pool>,
    sql_limits: OnceLock<SqlLimits>,

    blob_stores: Opened<dyn BlobStore>,
}

impl fmt::Debug for Backends {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backends").field("config", &self.config).finish_non_exhaustive()
    }
}

impl Backends {
    /// Creates the backends of a container. `location` is that of its default store, if it has one.
    #[must_use]
    pub fn new(config: RuntimeConfig, network: Arc<dyn Network>, location: Option<Location>) -> Self {
        Self {
            config,
            network,
            location,
            default_store: OnceCell::new(),
            files: None,
            always_uses_files: false,

            key_value_stores: Opened::default(),
            brokers: Opened::default(),
            redis_servers: RedisServers::default(),
            mqtt_clients: mqtt::Clients::default(),

            postgres: OnceLock::new(),
            mysql: OnceLock::new(),
            sql_limits: OnceLock::new(),

            blob_stores: Opened::default(),
        }
    }

    /// Enables the files that the configuration names. With `always`, they are used even if the default store has data.
    #[must_use]
    pub fn with_files(self, container: Arc<dyn ContainerFiles>, always: bool) -> Self {
        Self { files: Some(StoreFiles::new(container)), always_uses_files: always, ..self }
    }

    /// Opens a key-value store.
    ///
    /// # Errors
    /// The label is not configured, or the store cannot be opened.
    pub async fn key_value(&self, label: &str) -> Result<Arc<dyn KeyValueStore>> {
        let open = async {
            if let (Some(files), Some(path)) = (&self.files, self.config.key_value_file(label))
                && let Some(store) = Box::pin(files.key_value(label, &path, self.alternative_to_files().await?)).await?
            {
                return Ok(store);
            }

            match configured("key_value_store", self.config.key_value_store.get(label), label)? {
                None | Some(KeyValueConfig::Default { .. }) => self.default_store().await?.key_value(label).await,
                Some(KeyValueConfig::Redis { url }) => Ok(Arc::new(RedisStore(self.redis(&url.0)?)) as _),
                Some(KeyValueConfig::Nats { url, bucket }) => {
                    let server = NatsServer::new(&url.0, &self.network)?;
                    // The labels of named imports have dots, which NATS does not allow.
                    let bucket = bucket.clone().unwrap_or_else(|| label.replace('.', "_"));
                    Ok(Arc::new(NatsStore::new(server, &bucket)) as _)
                }
            }
        };
        self.key_value_stores.get_or_open(label, open).await
    }

    /// Like [`Self::key_value`], but if no key-value store is configured, every label is one of the default store. With
    /// a configuration, an unknown label is probably mistyped, and must not lead to an empty store.
    ///
    /// # Errors
    /// Only other labels are configured, or the store cannot be opened.
    pub async fn key_value_or_default(&self, label: &str) -> Result<Arc<dyn KeyValueStore>> {
        if label != DEFAULT_LABEL && self.config.key_value_store.is_empty() {
            return self.default_store().await?.key_value(label).await;
        }
        self.key_value(label).await
    }

    /// Opens a key-value store of the host itself. It is in the default store, whatever the configuration says.
    ///
    /// # Errors
    /// The store cannot be opened.
    pub async fn host_key_value(&self, label: &str) -> Result<Arc<dyn KeyValueStore>> {
        self.default_store().await?.key_value(label).await
    }

    /// Returns a message broker, which connects on first use.
    ///
    /// # Errors
    /// The label is not configured, or its configuration cannot be used.
    pub fn broker(&self, label: &str) -> Result<Arc<dyn Broker>> {
        let mut brokers = self.brokers.0.lock();
        if let Some(broker) = brokers.get(label) {
            return Ok(Arc::clone(broker));
        }

        let broker: Arc<dyn Broker> = match self.config.message_broker.get(label) {
            Some(BrokerConfig::Nats { url }) => Arc::new(NatsBroker::new(NatsServer::new(&url.0, &self.network)?)),
            Some(BrokerConfig::Redis { url }) => Arc::new(RedisBroker::new(self.redis(&url.0)?)),
            None => return Err(Error::NotConfigured { section: "message_broker", label: label.to_owned() }),
        };
        brokers.insert(label.to_owned(), Arc::clone(&broker));
        Ok(broker)
    }

    /// Returns the client of a Redis server, which connects on first use.
    ///
    /// # Errors
    /// The URL is invalid.
    pub fn redis(&self, url: &str) -> Result<Arc<RedisClient>> {
        Ok(self.redis_servers.client(RedisAddress::parse(url)?, &self.network))
    }

    /// Opens a session on a Redis server whose address a guest names.
    ///
    /// # Errors
    /// The server cannot be reached, or the container uses too many.
    pub async fn redis_session(&self, address: RedisAddress) -> std::result::Result<RedisSession, SessionError> {
        self.redis_servers.session(address, &self.network).await
    }

    /// Opens a connection to an SQLite database.
    ///
    /// # Errors
    /// The label is not configured, or the database cannot be opened.
    pub async fn sqlite(&self, label: &str) -> Result<Box<dyn SqliteConnection>> {
        configured("sqlite_database", self.config.sqlite_database.get(label), label)?;
        if let (Some(files), Some(path)) = (&self.files, self.config.sqlite_file(label))
            && let Some(connection) = Box::pin(files.sqlite(label, &path, self.alternative_to_files().await?)).await?
        {
            return Ok(connection);
        }
        self.default_store().await?.sqlite(label).await
    }

    /// Returns the container's connections to PostgreSQL.
    pub fn postgres(&self) -> &Pool {
        self.postgres.get_or_init(|| Pool::new(Arc::clone(&self.network)))
    }

    /// Returns the address of a PostgreSQL database.
    ///
    /// # Errors
    /// The label is not configured, or its address is invalid.
    pub fn postgres_address(&self, label: &str) -> Result<Address> {
        let missing = || Error::NotConfigured { section: "postgres_database", label: label.to_owned() };
        Address::parse(&self.config.postgres_database.get(label).ok_or_else(missing)?.url.0)
    }

    /// Returns the container's connections to MySQL.
    pub fn mysql(&self) -> &mysql::Pool {
        self.mysql.get_or_init(|| mysql::Pool::new(Arc::clone(&self.network)))
    }

    /// Returns the client of an MQTT broker, which connects on first use; `None` if the container uses too many.
    pub fn mqtt(&self, address: mqtt::Address) -> Option<Arc<mqtt::Client>> {
        self.mqtt_clients.get(address, &self.network)
    }

    /// Returns the server of language models, if one is configured.
    pub fn llm(&self) -> Option<&LlmConfig> {
        self.config.llm_compute.as_ref()
    }

    /// Returns the limits that the container's instances share in their use of SQL.
    pub fn sql_limits(&self) -> &SqlLimits {
        self.sql_limits.get_or_init(SqlLimits::default)
    }

    /// Opens a blob store.
    ///
    /// # Errors
    /// The label is not configured, or the store cannot be opened.
    pub async fn blobs(&self, label: &str) -> Result<Arc<dyn BlobStore>> {
        let open = async {
            match configured("blob_store", self.config.blob_store.get(label), label)? {
                None | Some(BlobConfig::Default {}) => self.default_store().await?.blobs().await,
                Some(BlobConfig::S3(config)) => Ok(Arc::new(S3Store::new(config, Arc::clone(&self.network))?) as _),
            }
        };
        self.blob_stores.get_or_open(label, open).await
    }

    /// Returns the default store, if labels that have a file can be in it.
    async fn alternative_to_files(&self) -> Result<Option<&dyn DefaultStore>> {
        if self.always_uses_files || self.location.is_none() {
            return Ok(None);
        }
        Ok(Some(self.default_store().await?.as_ref()))
    }

    async fn default_store(&self) -> Result<&Arc<dyn DefaultStore>> {
        let reason =
            "the container has none: give the label a section with type = \"default\" in the runtime configuration";
        let missing = || Error::failed("open the default store", reason);
        let open = async || default_store::open(self.location.as_ref().ok_or_else(missing)?, &self.network).await;
        self.default_store.get_or_try_init(open).await
    }
}

/// Returns the configuration of a label; `None` for the default label if it has none.
fn configured<'a, T>(section: &'static str, config: Option<&'a T>, label: &str) -> Result<Option<&'a T>> {
    if config.is_none() && label != DEFAULT_LABEL {
        return Err(Error::NotConfigured { section, label: label.to_owned() });
    }
    Ok(config)
}

/// Open backends of one kind, by label. A failed attempt leaves no entry.
pub(crate) struct Opened<T: ?Sized>(Mutex<HashMap<String, Arc<T>>>);

impl<T: ?Sized> Default for Opened<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: ?Sized> Opened<T> {
    /// Returns the backend of a label. If several tasks open it at once, all get the first one that was opened.
    pub(crate) async fn get_or_open(&self, label: &str, open: impl Future<Output = Result<Arc<T>>>) -> Result<Arc<T>> {
        let lock = || self.0.lock();
        if let Some(backend) = lock().get(label) {
            return Ok(Arc::clone(backend));
        }

        let backend = open.await?;
        Ok(Arc::clone(lock().entry(label.to_owned()).or_insert(backend)))
    }
}
