//! A fault that makes a region's operator create a backup, and restore it when the fault ends.

use super::super::board::Backup;
use super::super::world::World;
use super::acting::{Acting, Begun, Progress};
use crate::run::RunError;

pub(super) fn begin(world: &World, region: usize) -> Begun {
    let is_idle = matches!(*world.board.backup.borrow(), Backup::Done { .. });
    is_idle.then(|| {
        world.board.backup.send_replace(Backup::Make { region });
        Box::new(Restoring) as Box<dyn Acting>
    })
}

struct Restoring;

impl Acting for Restoring {
    fn is_felt(&self, world: &World) -> bool {
        matches!(*world.board.backup.borrow(), Backup::Done { records } if records > 0)
    }

    fn go_on(&mut self, world: &mut World, ending: bool) -> Result<Progress, RunError> {
        let stage = *world.board.backup.borrow();
        if ending && let Backup::Make { region } = stage {
            world.board.backup.send_replace(Backup::Restore { region });
        }
        Ok(if matches!(stage, Backup::Done { .. }) { Progress::Over } else { Progress::GoesOn })
    }
}
