//! A fault that makes a region's operator create a backup, and restore it when the fault ends.

use super::super::blackboard::BackupStep;
use super::super::world::SimulatedWorld;
use super::active_fault::{ActiveFault, FaultProgress, MaybeActiveFault};
use crate::run_error::SimulationAborted;

pub(super) fn inject_backup_and_restore(world: &SimulatedWorld, region: usize) -> MaybeActiveFault {
    let is_idle = matches!(*world.shared_state.backup_step.borrow(), BackupStep::Idle { .. });
    is_idle.then(|| {
        world.shared_state.backup_step.send_replace(BackupStep::CreateBackup { region });
        Box::new(BackupAndRestoreFault) as Box<dyn ActiveFault>
    })
}

struct BackupAndRestoreFault;

impl ActiveFault for BackupAndRestoreFault {
    fn has_had_effect(&self, world: &SimulatedWorld) -> bool {
        matches!(*world.shared_state.backup_step.borrow(), BackupStep::Idle { last_restore_record_count } if last_restore_record_count > 0)
    }

    fn advance(
        &mut self,
        world: &mut SimulatedWorld,
        ending: bool,
    ) -> Result<FaultProgress, SimulationAborted> {
        let step = *world.shared_state.backup_step.borrow();
        if ending && let BackupStep::CreateBackup { region } = step {
            world.shared_state.backup_step.send_replace(BackupStep::RestoreBackup { region });
        }
        Ok(if matches!(step, BackupStep::Idle { .. }) {
            FaultProgress::Finished
        } else {
            FaultProgress::Active
        })
    }
}
