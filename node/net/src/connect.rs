//! Connects to a host that has several addresses, some of which may be unresponsive ("Happy Eyeballs", RFC
//! 8305).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::net::TcpStream;

use crate::split_address;

/// How long to wait for a connection attempt before also trying the next address (RFC 8305, section 5).
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Resolves `host:port`, and connects to whichever address of the host responds first.
///
/// This function has no timeout. The operating system takes minutes to give up on an unresponsive address.
///
/// # Errors
/// Fails if the address is malformed, the host cannot be resolved, or none of its addresses accepts a
/// connection.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    connect_to_first_responding(resolve(address).await?).await
}

/// Returns the addresses of `host:port` in the resolver's order of preference (RFC 6724).
///
/// # Errors
/// Fails if the address is malformed, or the host cannot be resolved.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let malformed =
        || io::Error::new(io::ErrorKind::InvalidInput, format!("{address:?} is not a host:port address"));
    let host_and_port = split_address(address).ok_or_else(malformed)?;
    Ok(tokio::net::lookup_host(host_and_port).await?.collect())
}

/// Connects to whichever of `addresses` responds first.
///
/// Addresses are tried in order, alternating between IPv6 and IPv4. Each attempt starts after a short delay,
/// or as soon as an earlier attempt fails.
///
/// # Errors
/// Returns the first error if all attempts fail.
pub async fn connect_to_first_responding(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut untried = interleave_address_families(addresses).into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut first_error = None;
    loop {
        attempts.extend(untried.next().map(TcpStream::connect));
        // Returning drops `attempts`, which cancels the attempts that are still in progress.
        tokio::select! {
            biased;
            completed = attempts.next() => match completed {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => drop(first_error.get_or_insert(error)),
                None => {
                    let none = || io::Error::new(io::ErrorKind::NotFound, "the host name did not resolve to any address");
                    return Err(first_error.unwrap_or_else(none));
                }
            },
            () = tokio::time::sleep(CONNECTION_ATTEMPT_DELAY), if untried.len() > 0 => {}
        }
    }
}

/// Reorders addresses so that IPv6 and IPv4 alternate, starting with the family of the first address (RFC
/// 8305, section 4).
fn interleave_address_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let is_first_v6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (first, second): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|address| address.is_ipv6() == is_first_v6);
    let longest = first.len().max(second.len());
    let pairs = (0..longest).flat_map(|index| [first.get(index), second.get(index)]);
    pairs.flatten().copied().collect()
}

#[cfg(test)]
mod tests {
    use super::interleave_address_families;

    #[test]
    fn interleaves_address_families_in_resolver_order() {
        let order = |addresses: &[&str]| -> Vec<String> {
            let addresses = addresses.iter().map(|address| address.parse().unwrap()).collect();
            interleave_address_families(addresses).iter().map(ToString::to_string).collect()
        };
        let a = "[::1]:1";
        let b = "[::2]:1";
        let c = "[::3]:1";
        let x = "127.0.0.1:1";
        let y = "127.0.0.2:1";
        assert_eq!(order(&[a, b, c, x, y]), [a, x, b, y, c]);
        assert_eq!(order(&[x, a, b]), [x, a, b]);
        assert_eq!(order(&[x, y]), [x, y]);
        assert!(order(&[]).is_empty());
    }
}
