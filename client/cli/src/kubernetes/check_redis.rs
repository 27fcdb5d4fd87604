//! The `sojourn kubernetes check-redis` command, which connects to the Redis Service as an application does.

use std::time::Duration;

use redis::{Client, ConnectionAddr, IntoConnectionInfo, RedisConnectionInfo, RedisResult, TlsCertificates};
use serde_json::json;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use super::read_text_file;
use crate::args::CheckRedisArgs;

const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn run(args: &CheckRedisArgs, output: &Output) -> Result<(), CliError> {
    let address = &args.address;
    let (host, port) = sojourn_net::split_address(address)
        .ok_or_else(|| CliError::Usage(format!("{address:?} is not a host:port address")))?;
    let password = read_text_file(&args.password_file)?;
    let ca_pem = args.ca_file.as_deref().map(read_text_file).transpose()?;
    ping(host.to_owned(), port, password.trim_end_matches(['\r', '\n']), ca_pem).map_err(|error| {
        CliError::ChecksFailed(format!("{address} did not serve a Redis command: {error}"))
    })?;
    output.print_line(format!("{address} accepts the password and serves Redis commands"));
    output.print_json(&json!({ "address": address, "tls": args.ca_file.is_some() }));
    Ok(())
}

fn ping(host: String, port: u16, password: &str, ca_pem: Option<String>) -> RedisResult<()> {
    let address = match ca_pem {
        Some(_) => ConnectionAddr::TcpTls { host, port, insecure: false, tls_params: None },
        None => ConnectionAddr::Tcp(host, port),
    };
    let login = RedisConnectionInfo::default().set_password(password);
    let settings = address.into_connection_info()?.set_redis_settings(login);
    let client = match ca_pem {
        Some(pem) => Client::build_with_tls(
            settings,
            TlsCertificates { client_tls: None, root_cert: Some(pem.into()) },
        )?,
        None => Client::open(settings)?,
    };
    let mut connection = client.get_connection_with_timeout(TIMEOUT)?;
    connection.set_read_timeout(Some(TIMEOUT))?;
    redis::cmd("PING").exec(&mut connection)
}
