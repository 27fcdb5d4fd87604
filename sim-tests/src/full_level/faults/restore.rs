//! A fault that makes a region's operator create a backup, and restore it when the fault ends.

use super::super::blackboard::BackupStep;
use super::super::world::World;
use super::active_fault::{ActiveFault, FaultProgress, MaybeActiveFault};
use crate::run::RunError;

pub(super) fn inject(world: &World, region: usize) -> MaybeActiveFault {
    let is_idle = matches!(*world.blackboard.backup_step.borrow(), BackupStep::Idle { .. });
    is_idle.then(|| {
        world.blackboard.backup_step.send_replace(BackupStep::Create { region });
        Box::new(RestoreFault) as Box<dyn ActiveFault>
    })
}

struct RestoreFault;

impl ActiveFault for RestoreFault {
    fn has_had_effect(&self, world: &World) -> bool {
        matches!(*world.blackboard.backup_step.borrow(), BackupStep::Idle { records } if records > 0)
    }

    fn tick(&mut self, world: &mut World, ending: bool) -> Result<FaultProgress, RunError> {
        let step = *world.blackboard.backup_step.borrow();
        if ending && let BackupStep::Create { region } = step {
            world.blackboard.backup_step.send_replace(BackupStep::Restore { region });
        }
        Ok(if matches!(step, BackupStep::Idle { .. }) {
            FaultProgress::Finished
        } else {
            FaultProgress::Active
        })
    }
}
