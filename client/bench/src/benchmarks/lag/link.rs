//! A network link that delays and drops IP packets, so that the kernel's TCP has to recover from real loss.
//!
//! [`FAR_HOST`] is routed to a TUN device. The link reads each packet from it, swaps the source and
//! destination addresses, and writes it back later. A connection to a port of `FAR_HOST` therefore reaches
//! the same port on 127.0.0.1, and both of its directions cross the link.

use std::cell::Cell;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use tappers::Interface;
use tappers::linux::Tun;
use tokio::net::unix::pipe;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use super::namespace::PrivateNetwork;
use crate::precise_timer::PreciseTimer;

/// The address of this machine as seen across the link. It is a loopback address, so it can never
/// refer to another machine.
pub(super) const FAR_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const DEVICE_NAME: &str = "sojourn-wan";
const MTU_BYTES: usize = 1_500;
const LOSS_SEED: u64 = 1;
const ROUND_TRIP_PROBE_COUNT: usize = 5;

/// How many packets have entered the link, and how many of them it has dropped.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PacketCounts {
    pub(super) total: u64,
    pub(super) dropped: u64,
}

/// The link. It carries packets only while [`Self::forward_packets`] is polled.
pub(super) struct LossyLink {
    device: Tun,
    /// A second descriptor of the device, through which the runtime waits for packets.
    outgoing: pipe::Receiver,
    one_way_latency: Duration,
    loss_percent: Cell<u32>,
    counts: Cell<PacketCounts>,
}

impl LossyLink {
    /// Creates the device and its route. The link starts without loss.
    pub(super) async fn create(
        network: &PrivateNetwork,
        one_way_latency: Duration,
    ) -> Result<Self, CliError> {
        let open = || {
            let device = Tun::new_named(Interface::new(DEVICE_NAME)?)?;
            device.set_nonblocking(true)?;
            // The servers listen on the loopback address, which other devices do not carry by default.
            std::fs::write(format!("/proc/sys/net/ipv4/conf/{DEVICE_NAME}/route_localnet"), "1")?;
            let outgoing = pipe::Receiver::from_owned_fd_unchecked(device.as_fd().try_clone_to_owned()?)?;
            Ok((device, outgoing))
        };
        let (device, outgoing) =
            open().map_err(|error| CliError::from_io_error("cannot create a TUN device", error))?;
        network.configure("link set lo up").await?;
        network.configure(&format!("link set {DEVICE_NAME} mtu {MTU_BYTES} up")).await?;
        // The `local` table is consulted first, and would otherwise deliver all of 127.0.0.0/8 directly.
        network
            .configure(&format!("route add {FAR_HOST} dev {DEVICE_NAME} src 127.0.0.1 table local"))
            .await?;
        Ok(Self { device, outgoing, one_way_latency, loss_percent: Cell::new(0), counts: Cell::default() })
    }

    /// Sets the probability that a packet is dropped, in either direction.
    pub(super) fn set_loss_percent(&self, percent: u32) {
        self.loss_percent.set(percent);
    }

    /// Returns the packet counts since the last call.
    pub(super) fn take_counts(&self) -> PacketCounts {
        self.counts.take()
    }

    /// Returns the shortest of several TCP handshakes across the link.
    pub(super) async fn measure_round_trip(&self) -> Result<Duration, CliError> {
        let measure = async {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            let mut shortest = Duration::MAX;
            for _ in 0..ROUND_TRIP_PROBE_COUNT {
                let started_at = host::now();
                TcpStream::connect((FAR_HOST, listener.local_addr()?.port())).await?;
                shortest = shortest.min(started_at.elapsed());
            }
            Ok(shortest)
        };
        measure.await.map_err(link_error)
    }

    /// Carries packets until an error occurs.
    pub(super) async fn forward_packets(&self) -> Result<Infallible, CliError> {
        let mut timer = PreciseTimer::new()?;
        let mut rng = StdRng::seed_from_u64(LOSS_SEED);
        let mut in_transit: VecDeque<(Instant, Vec<u8>)> = VecDeque::new();
        let mut buffer = [0; MTU_BYTES];
        loop {
            let now = host::now();
            let arrived_count = in_transit.partition_point(|(arrival, _)| *arrival <= now);
            for (_, packet) in in_transit.drain(..arrived_count) {
                self.device.send(&packet).map_err(link_error)?;
            }
            let next_arrival = in_transit.front().map(|(arrival, _)| *arrival);
            let length = tokio::select! {
                length = self.read_packet(&mut buffer) => {
                    length.map_err(link_error)?
                }
                slept = timer.sleep_until(next_arrival.unwrap_or(now)), if next_arrival.is_some() => {
                    slept?;
                    continue;
                }
            };
            let Some(packet) = reflect(&buffer[..length]) else { continue };
            let is_lost = rng.random_ratio(self.loss_percent.get(), 100);
            let PacketCounts { total, dropped } = self.counts.get();
            self.counts.set(PacketCounts { total: total + 1, dropped: dropped + u64::from(is_lost) });
            if !is_lost {
                in_transit.push_back((host::now() + self.one_way_latency, packet));
            }
        }
    }

    /// A plain `read` would not do: it takes a short read to mean that no more packets are waiting.
    async fn read_packet(&self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            self.outgoing.readable().await?;
            match self.outgoing.try_read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                outcome => return outcome,
            }
        }
    }
}

/// Swaps the addresses of an IPv4 packet. The IP and TCP checksums are sums, so they remain valid. Returns
/// `None` for other packets, such as IPv6 router solicitations.
fn reflect(packet: &[u8]) -> Option<Vec<u8>> {
    const ADDRESSES: std::ops::Range<usize> = 12..20;
    if packet.first()? >> 4 != 4 {
        return None;
    }
    let mut reflected = packet.to_vec();
    reflected.get_mut(ADDRESSES)?.rotate_left(ADDRESSES.len() / 2);
    Some(reflected)
}

fn link_error(error: io::Error) -> CliError {
    CliError::from_io_error("the emulated link failed", error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reflects_only_the_addresses_of_ipv4_packets() {
        let packet =
            |source: [u8; 4], destination: [u8; 4]| [&[0x45; 12][..], &source, &destination, b"tcp"].concat();
        let outgoing = packet([127, 0, 0, 1], FAR_HOST.octets());
        assert_eq!(reflect(&outgoing), Some(packet(FAR_HOST.octets(), [127, 0, 0, 1])));
        for other in [&[][..], &outgoing[..19], &[0x60; 40]] {
            assert_eq!(reflect(other), None);
        }
    }
}
