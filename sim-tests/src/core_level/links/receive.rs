//! Processes the frames that a link receives, one at a time.

use sojourn_node::replication::batch::{BatchLimits, DecodedBatch};
use sojourn_node::replication::core::Event;
use sojourn_node::replication::{IncomingBatch, Replica};

use sojourn_node::session::{Dot, Partition};

use super::Frame;
use crate::core_level::SimulatedWorld;
use crate::internal::plan::NodeId;

impl SimulatedWorld {
    /// Processes the frames that one side of a connection has received. Stops when none are left, or when the
    /// engine is still applying a batch of log entries.
    pub(in crate::core_level) fn process_inbox(&mut self, conn: u64, side: usize) {
        loop {
            let Some(connection) = self.connections.get_mut(&conn) else { return };
            let end = connection.end_mut(side);
            let process = end.process_id();
            if end.is_applying_batch || !end.is_open {
                return;
            }
            let Some(machine) = self.machines.get_mut(usize::from(process.0.0)) else { return };
            if machine.is_paused {
                machine.actions_awaiting_resume.push(Box::new(move |world| world.process_inbox(conn, side)));
                return;
            }
            let Some(frame) = end.inbox.pop_front() else { return };
            match frame {
                Frame::Hello(first) => self.handle_hello(conn, side, first),
                Frame::Close => self.close_connection(conn, side),
                Frame::ReplicationMessage(message) => {
                    let Some((peer, id)) = self.peer_and_link_id(conn, side) else { continue };
                    if let Some(running) = self.running_node(process) {
                        running.context.write_confirmations.record_peer_message(
                            running.context.replica_identity,
                            peer,
                            &message,
                        );
                    }
                    self.handle_replication_event(process, Event::Received { from: peer, link: id, message });
                }
                Frame::EntryBatch(bytes) => self.apply_batch(conn, side, bytes),
            }
        }
    }

    fn peer_and_link_id(&self, conn: u64, side: usize) -> Option<(sojourn_node::session::ReplicaId, u64)> {
        let link = self.connections.get(&conn)?.endpoint_on_side(side).link.as_ref()?;
        Some((link.peer_replica_identity.replica, link.id))
    }

    fn apply_batch(&mut self, conn: u64, side: usize, bytes: bytes::Bytes) {
        let Some((peer, id)) = self.peer_and_link_id(conn, side) else { return };
        let Some(connection) = self.connections.get_mut(&conn) else { return };
        let process = connection.endpoint_on_side(side).process_id();
        let Some(link) = &mut connection.end_mut(side).link else { return };
        let Some(running) =
            self.machines.get(usize::from(process.0.0)).and_then(|machine| machine.running_process.as_ref())
        else {
            return;
        };
        let config = &running.context.replication_config;
        let limits = BatchLimits {
            raw_bytes_max: config.batch_bytes_max * 2,
            entries_max: config.batch_entries_max * 2,
        };
        let engine = running.context.engine.clone();
        let count = running.context.engine.config().partition_count;
        let Ok(decoded) = link.decoder.decode(bytes, limits) else {
            return self.close_connection(conn, side);
        };
        let incoming = IncomingBatch::new(&decoded, count);
        let DecodedBatch { entries, .. } = decoded;
        let entries = self.tamper_with_batch(process, entries);
        if let Some(connection) = self.connections.get_mut(&conn) {
            connection.end_mut(side).is_applying_batch = true;
        }
        let apply = async move { Replica::apply(&*engine, entries).await };
        self.run_on_node(process, apply, move |world, applied| {
            if let Some(connection) = world.connections.get_mut(&conn) {
                connection.end_mut(side).is_applying_batch = false;
            }
            match applied {
                Ok(applied) => {
                    let (event, dots_to_confirm) = incoming.into_event_and_confirmations(peer, id, applied);
                    world.handle_replication_event(process, event);
                    world.confirm_writes_after_disk_sync(process, dots_to_confirm);
                }
                Err(_) => world.close_connection(conn, side),
            }
            // Schedule this instead of calling it directly, or a long series of batches would recurse once
            // per batch.
            world.schedule_on_node(process, 0, move |world| world.process_inbox(conn, side));
        });
    }

    /// Waits until this node has synced the replicated writes `dots` to disk, and then acknowledges each
    /// write to the node where it originated.
    fn confirm_writes_after_disk_sync(&mut self, process: (NodeId, u64), dots: Vec<(Partition, Dot)>) {
        if dots.is_empty() {
            return;
        }
        let Some(running) = self.running_node(process) else { return };
        let engine = running.context.engine.clone();
        let synced = async move { Replica::synced(&*engine).await };
        self.run_on_node(process, synced, move |world, synced| {
            if synced.is_ok() {
                world.handle_replication_event(process, Event::EntriesSynced(dots));
            }
        });
    }
}
