//! The clients of one region, for each of its ports.

use std::io::{Read, Write};
use std::net::TcpStream;

use sojourn_client::{Client, ReadCacheConfig};
use tonic::transport::Channel;

use crate::harness::Cluster;
use crate::redis_client::RedisClient;

pub(super) struct Region {
    pub(super) client: Client,
    pub(super) cached_client: Client,
    pub(super) channel: Channel,
    api_key: String,
    redis_port: u16,
    http_port: u16,
}

impl Region {
    pub(super) async fn connect(cluster: &Cluster, name: &str, redis_port: u16, http_port: u16) -> Self {
        let mut config = cluster.pin_to_region(cluster.client_config(name));
        config.read_cache = Some(ReadCacheConfig::new(60_000));
        Self {
            client: cluster.pinned_client(name).await,
            cached_client: Client::connect(config).await.unwrap(),
            channel: cluster.channel(name).await,
            api_key: std::fs::read_to_string(cluster.data_dir.path().join("api-key")).unwrap().trim().into(),
            redis_port,
            http_port,
        }
    }

    /// Runs one Redis command in `database`, and returns its reply.
    pub(super) async fn redis(&self, database: u8, command: &[&str]) -> String {
        let mut redis = RedisClient::connect(&format!("127.0.0.1:{}", self.redis_port)).await;
        assert_eq!(redis.run_inline(&format!("SELECT {database}")).await, "OK");
        redis.run_command(command).await.unwrap()
    }

    /// Posts a form, and returns the status.
    pub(super) fn post(&self, path: &str, cookie: &str, form: &str) -> u16 {
        let mut stream = TcpStream::connect(("127.0.0.1", self.http_port)).unwrap();
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nSojourn-Api-Key: {}\r\n\
             Cookie: id={cookie}\r\nContent-Type: application/x-www-form-urlencoded\r\n\
             Content-Length: {}\r\n\r\n{form}",
            self.api_key,
            form.len()
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response.split(' ').nth(1).unwrap().parse().unwrap()
    }
}
