//! An operator who rotates the cluster, signing and disk keys together, with the steps of `sojourn keys rotate`.
//!
//! The old signing key is never retired, because its tokens outlive the run.

use std::path::Path;

use sojourn_node::internal::{KeyFile, KeyKind};

use super::super::key_files::{change_id_key, disk_key_file};
use super::super::world::SimulatedWorld;
use super::active_fault::{ActiveFault, FaultProgress, MaybeActiveFault};
use crate::internal::plan::FaultClass;
use crate::internal::record::NodeState;
use crate::run_error::SimulationAborted;

type BoxError = Box<dyn std::error::Error>;

pub(super) fn inject_key_rotation(world: &SimulatedWorld) -> MaybeActiveFault {
    let is_first = KeyFile::read(&world.ca.cluster_key_file()).is_ok_and(|file| file.revision() == 0);
    is_first.then(|| Box::new(KeyRotationFault::default()) as Box<dyn ActiveFault>)
}

#[derive(Default)]
struct KeyRotationFault {
    written_step_count: u8,
    revision: u64,
}

impl KeyRotationFault {
    /// A stopped node reads the shared file when it starts, so the cluster's keys need not wait for it.
    fn is_confirmed(&self, world: &SimulatedWorld, by_stopped_nodes: bool) -> bool {
        let nodes = world.nodes();
        let progress = world.shared_state.progress.lock();
        let members = nodes.iter().filter(|node| node.state() != NodeState::Removed);
        members.filter(|node| by_stopped_nodes || node.is_running()).all(|node| {
            progress.status_reports_by_node.get(&node.id).map_or(0, |report| report.key_file_revision)
                >= self.revision
        })
    }

    fn write_next_step(&mut self, world: &SimulatedWorld) -> Result<(), BoxError> {
        let cluster_file = world.ca.cluster_key_file();
        let disk_file = disk_key_file(&cluster_file);
        match self.written_step_count {
            0 => {
                advance_file(&disk_file, KeyKind::Disk, 1)?;
                advance_file(&cluster_file, KeyKind::Signing, 2)?;
            }
            1 => {
                advance_file(&cluster_file, KeyKind::Signing, 0)?;
                change_id_key(&cluster_file)?;
            }
            _ if self.is_confirmed(world, true) && !uses_old_disks(world) => {
                advance_file(&disk_file, KeyKind::Disk, 0)?;
            }
            _ => {}
        }
        self.revision = advance_file(&cluster_file, KeyKind::Cluster, 3)?;
        self.written_step_count += 1;
        Ok(())
    }
}

impl ActiveFault for KeyRotationFault {
    fn has_had_effect(&self, _: &SimulatedWorld) -> bool {
        self.written_step_count > 1
    }

    fn advance(
        &mut self,
        world: &mut SimulatedWorld,
        ending: bool,
    ) -> Result<FaultProgress, SimulationAborted> {
        if ending {
            return Ok(FaultProgress::Finished);
        }
        if self.written_step_count < 3 && self.is_confirmed(world, false) {
            self.write_next_step(world)
                .map_err(|error| SimulationAborted(format!("cannot rotate keys: {error}")))?;
        }
        Ok(FaultProgress::Active)
    }
}

/// Returns whether a node may start from a copy of a disk, which needs the disk key from its time.
fn uses_old_disks(world: &SimulatedWorld) -> bool {
    use FaultClass::{BackupRestored, ClonedDisk, OldSnapshot, RemovedNodeReturns};
    world
        .plan
        .fault_classes()
        .any(|class| matches!(class, BackupRestored | ClonedDisk | OldSnapshot | RemovedNodeReturns))
}

/// Returns the file's new revision. A first step uses `key_byte` for the new key.
fn advance_file(path: &Path, kind: KeyKind, key_byte: u8) -> Result<u64, BoxError> {
    let file = KeyFile::read(path)?.advance(kind, [key_byte; 32])?;
    std::fs::write(path, file.to_text())?;
    Ok(file.revision())
}
