//! The Kafka sink.

mod address;
mod partitioner;
mod producer;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use rskafka::client::Credentials;
use rskafka::record::Record;

use self::address::KafkaAddress;
use self::producer::{KafkaError, Producer, to_record};
use crate::cloud_event::{CloudEvent, ordering_key};
use crate::credentials::{read_password, tls_config};
use crate::error::ForwardError;
use crate::metrics::Metrics;
use crate::options::ForwardOptions;
use crate::publisher::{PendingEvent, Publisher};
use crate::sink::FeedMode;

/// Before compression. A request can exceed this by one record. Kafka's default limit is 1 MiB after compression.
const REQUEST_BYTES_MAX: usize = 512 << 10;
const REQUEST_BYTES_MIN: usize = 2 << 10;
/// Reconnecting finds new partitions. This is the default `metadata.max.age.ms` of Kafka's own producer.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(300);

/// One partition's events with their keys, in feed order.
type Queue<'a> = VecDeque<(String, PendingEvent<'a>)>;

pub(crate) struct KafkaPublisher {
    address: KafkaAddress,
    options: ForwardOptions,
    metrics: Arc<Metrics>,
    /// `None` after a failure.
    producer: Option<Producer>,
    /// Shrinks after a timeout. `rskafka` repeats a request for as long as the broker throttles it, so a request that
    /// exceeds a quota by itself would never succeed.
    request_bytes_max: usize,
}

impl KafkaPublisher {
    pub(crate) fn new(options: &ForwardOptions, metrics: Arc<Metrics>) -> Result<Self, ForwardError> {
        let address = KafkaAddress::parse(&options.url)
            .map_err(|cause| ForwardError::Invalid(format!("invalid Kafka URL: {cause}")))?;
        if address.user.is_some() != options.password_file.is_some() {
            return Err(ForwardError::Invalid(
                "SASL needs both a user name in the URL and --password-file".into(),
            ));
        }
        Ok(Self {
            address,
            options: options.clone(),
            metrics,
            producer: None,
            request_bytes_max: REQUEST_BYTES_MAX,
        })
    }

    async fn connect(&self) -> Result<Producer, ForwardError> {
        let tls = self.address.has_tls.then(|| tls_config(self.options.ca_file.as_deref())).transpose()?;
        let password = self.options.password_file.as_deref().map(read_password).transpose()?;
        let credentials =
            self.address.user.clone().zip(password).map(|(user, password)| Credentials::new(user, password));
        Producer::connect(&self.address, tls.map(Arc::new), credentials.map(self.address.mechanism))
            .await
            .map_err(|error| self.failure(&error))
    }

    fn failure(&self, error: &KafkaError) -> ForwardError {
        ForwardError::Destination(format!("{self}: {error}"))
    }

    async fn produce_in_order(
        &self,
        producer: &Producer,
        partition: usize,
        mut queue: Queue<'_>,
    ) -> Result<(), KafkaError> {
        let mut records_max = usize::MAX;
        while let Some((key, first)) = queue.front() {
            let records = next_records(&queue, records_max, self.request_bytes_max);
            let count = records.len();
            match producer.produce(partition, records).await {
                // The limit applies to the whole request, so bisect to find out whether one event exceeds it.
                Err(KafkaError::TooLarge) if count > 1 => {
                    records_max = count / 2;
                    continue;
                }
                Err(KafkaError::TooLarge) => {
                    let truncated = CloudEvent::truncated(first.entry);
                    producer.produce(partition, vec![to_record(key, &truncated)]).await?;
                    self.metrics.record_truncation(&truncated.id);
                }
                outcome => outcome?,
            }
            queue.drain(..count).for_each(|(_, event)| event.acknowledge());
            records_max = records_max.saturating_mul(2);
        }
        Ok(())
    }
}

fn next_records(queue: &Queue<'_>, records_max: usize, bytes_max: usize) -> Vec<Record> {
    let mut records = Vec::new();
    let mut bytes = 0;
    for (key, event) in queue.iter().take(records_max) {
        let record = to_record(key, &CloudEvent::new(event.entry));
        bytes += record.approximate_size();
        records.push(record);
        if bytes >= bytes_max {
            break;
        }
    }
    records
}

#[async_trait]
impl Publisher for KafkaPublisher {
    const FEED_MODE: FeedMode = FeedMode::Events;

    async fn check(&mut self) -> Result<(), ForwardError> {
        let producer = self.connect().await?;
        // Only a write tests the ACLs and a leader's advertised address.
        let ping = CloudEvent::ping(&self.options.namespace);
        producer
            .produce(producer.partition_for_key(&ping.id), vec![to_record(&ping.id, &ping)])
            .await
            .map_err(|error| self.failure(&error))?;
        self.producer = Some(producer);
        Ok(())
    }

    async fn publish(&mut self, events: Vec<PendingEvent<'_>>) -> Result<(), ForwardError> {
        let producer = match self.producer.take() {
            Some(producer) if producer.connected_at.elapsed() < CONNECTION_AGE_MAX => producer,
            _ => self.connect().await?,
        };
        let mut queues: BTreeMap<usize, Queue<'_>> = BTreeMap::new();
        for event in events {
            let key = ordering_key(event.entry);
            queues.entry(producer.partition_for_key(&key)).or_default().push_back((key, event));
        }
        let writes =
            queues.into_iter().map(|(partition, queue)| self.produce_in_order(&producer, partition, queue));
        let outcomes = join_all(writes).await;
        if let Some(error) = outcomes.into_iter().find_map(Result::err) {
            if matches!(error, KafkaError::Timeout) {
                self.request_bytes_max = REQUEST_BYTES_MIN.max(self.request_bytes_max / 16);
            }
            return Err(self.failure(&error));
        }
        self.request_bytes_max = REQUEST_BYTES_MAX.min(self.request_bytes_max * 2);
        self.producer = Some(producer);
        Ok(())
    }
}

impl fmt::Display for KafkaPublisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the Kafka topic {} at {}", self.address.topic, self.address.brokers.join(","))
    }
}
