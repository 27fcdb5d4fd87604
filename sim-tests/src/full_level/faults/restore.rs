//! A fault that makes a region's operator create a backup, and restore it when the fault ends.

use super::super::blackboard::BackupStep;
use super::super::world::World;
use super::active_fault::{ActiveFault, FaultProgress, MaybeActiveFault};
use crate::run_error::RunError;

pub(super) fn inject_backup_and_restore(world: &World, region: usize) -> MaybeActiveFault {
    let is_idle = matches!(*world.shared_state.backup_step.borrow(), BackupStep::Idle { .. });
    is_idle.then(|| {
        world.shared_state.backup_step.send_replace(BackupStep::Create { region });
        Box::new(BackupAndRestoreFault) as Box<dyn ActiveFault>
    })
}

struct BackupAndRestoreFault;

impl ActiveFault for BackupAndRestoreFault {
    fn has_had_effect(&self, world: &World) -> bool {
        matches!(*world.shared_state.backup_step.borrow(), BackupStep::Idle { imported_record_count } if imported_record_count > 0)
    }

    fn advance(&mut self, world: &mut World, ending: bool) -> Result<FaultProgress, RunError> {
        let step = *world.shared_state.backup_step.borrow();
        if ending && let BackupStep::Create { region } = step {
            world.shared_state.backup_step.send_replace(BackupStep::Restore { region });
        }
        Ok(if matches!(step, BackupStep::Idle { .. }) {
            FaultProgress::Finished
        } else {
            FaultProgress::Active
        })
    }
}
