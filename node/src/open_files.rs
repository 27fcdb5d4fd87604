//! Prevents client connections from using up the file descriptors that storage and replication need.

use sojourn_config::internal::Settings;

/// The lowest value to which a port's connection limit is reduced when the process has too few file
/// descriptors.
const CONNECTION_LIMIT_FLOOR: usize = 16;

/// Raises the process's open file limit as far as the operating system allows. Then lowers the configured
/// connection limits if they need more file descriptors than that.
pub(crate) fn fit_connections_to_open_file_limit(config: &mut Settings) {
    if let Some(limit) = raise_open_file_limit()
        && scale_down_connection_limits(config, limit)
    {
        tracing::warn!(
            open_files_max = limit,
            grpc = config.transport.connections_max,
            redis = config.redis.connections_max,
            http = config.api.http_connections_max,
            http_api = config.http.connections_max,
            "lowered the connection limits to fit the open file limit; raise it with `ulimit -n` or \
             LimitNOFILE="
        );
    }
}

#[cfg(target_os = "linux")]
fn raise_open_file_limit() -> Option<usize> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let limit = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    usize::try_from(raised.map_or(limit.current, |()| limit.maximum)?).ok()
}

#[cfg(not(target_os = "linux"))]
fn raise_open_file_limit() -> Option<usize> {
    None
}

/// Reduces the connection limits of all ports by the same factor, so that they fit in `open_files_max` file
/// descriptors. Returns whether a reduction was necessary.
fn scale_down_connection_limits(config: &mut Settings, open_files_max: usize) -> bool {
    let mut limits = vec![&mut config.transport.connections_max];
    limits.extend((!config.redis.listen.is_empty()).then_some(&mut config.redis.connections_max));
    limits.extend((!config.http.listen.is_empty()).then_some(&mut config.http.connections_max));
    limits.extend((!config.api.health_listen.is_empty()).then_some(&mut config.api.http_connections_max));
    // Connections that are still in their handshake or are being rejected add up to one eighth to a port's
    // limit.
    let needed = limits.iter().map(|limit| **limit).sum::<usize>() * 9 / 8;
    // Reserve a quarter of the descriptors, up to 2,048, for storage and replication.
    let available = open_files_max - (open_files_max / 4).min(2_048);
    if needed <= available {
        return false;
    }
    for limit in limits {
        *limit = (*limit * available / needed).max(CONNECTION_LIMIT_FLOOR).min(*limit);
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowers_limits_only_if_they_exceed_open_file_limit() {
        let mut config = Settings::parse(&Settings::default_toml()).unwrap();
        config.redis.listen = "127.0.0.1:1".to_owned();
        config.api.health_listen = "127.0.0.1:2".to_owned();
        let mut fitted = |open_files_max| {
            scale_down_connection_limits(&mut config, open_files_max);
            [config.transport.connections_max, config.redis.connections_max, config.api.http_connections_max]
        };
        assert_eq!(fitted(65_536), [10_000, 10_000, 1_024]);
        assert_eq!(fitted(512), [162, 162, 16]);
    }
}
