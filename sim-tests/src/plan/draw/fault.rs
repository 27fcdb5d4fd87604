//! Generates a single fault of a given class, with random parameters.

use std::convert::Infallible;
use std::ops::RangeInclusive;

use super::super::{Cut, Fault, FaultClass, NodeId, Particulars, Shape};
use super::dice::Dice;

const HOUR_MS: u64 = 3_600_000;

pub(super) fn draw(dice: &mut Dice, class: FaultClass, shape: &Shape) -> Fault {
    let Ok(fault) = Fault::of_class(class, &mut Drawn { dice, shape });
    fault
}

/// A source of random fault parameters that are valid for a given cluster.
struct Drawn<'a> {
    dice: &'a mut Dice,
    shape: &'a Shape,
}

impl Drawn<'_> {
    fn all_nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.shape.nodes()).map(NodeId)
    }

    fn spread(&mut self, range: &RangeInclusive<u64>) -> u64 {
        self.dice.spread(*range.start(), *range.end())
    }
}

impl Particulars for Drawn<'_> {
    type Error = Infallible;

    fn region(&mut self) -> Result<u16, Infallible> {
        Ok(self.dice.between(0, self.shape.regions.len() as u64 - 1) as u16)
    }

    fn cut(&mut self) -> Result<Cut, Infallible> {
        Ok(if self.dice.percent(70) { Cut::Drop } else { Cut::Hold })
    }

    fn node(&mut self, _: &'static str) -> Result<NodeId, Infallible> {
        Ok(NodeId(self.dice.between(0, u64::from(self.shape.nodes()) - 1) as u16))
    }

    fn peer(&mut self, _: &'static str, from: NodeId) -> Result<NodeId, Infallible> {
        let nodes = self.shape.nodes();
        // A nonzero distance that is less than the node count never selects `from` itself.
        let apart = self.dice.between(1, u64::from(nodes) - 1) as u16;
        Ok(NodeId((from.0 + apart) % nodes))
    }

    /// Picks a random side that has at least one node, and leaves at least one for the other side.
    fn side(&mut self, _: &'static str, bridge: Option<NodeId>) -> Result<Vec<NodeId>, Infallible> {
        let others: Vec<NodeId> = self.all_nodes().filter(|node| Some(*node) != bridge).collect();
        let mut side: Vec<NodeId> = others.iter().copied().filter(|_| self.dice.percent(50)).collect();
        if side.len() == others.len() {
            side.pop();
        }
        if side.is_empty() {
            side.extend(self.dice.pick(&others));
        }
        Ok(side)
    }

    fn nodes(&mut self, field: &'static str) -> Result<Vec<NodeId>, Infallible> {
        if self.dice.percent(40) { Ok(self.all_nodes().collect()) } else { self.side(field, None) }
    }

    fn permille(&mut self, drawn: RangeInclusive<u64>) -> Result<u16, Infallible> {
        Ok(self.spread(&drawn) as u16)
    }

    fn slower_ms(&mut self, _: &'static str, drawn: RangeInclusive<u64>) -> Result<u64, Infallible> {
        Ok(self.spread(&drawn))
    }

    fn flag(&mut self, _: &'static str) -> Result<bool, Infallible> {
        Ok(self.dice.percent(50))
    }

    fn drift_ppm(&mut self) -> Result<i32, Infallible> {
        // Usually drift slowly enough that the clock stays within the permitted offset for a while.
        let most = if self.dice.percent(80) { 20_000 } else { 200_000 };
        let ppm = self.dice.spread(500, most) as i32;
        Ok(if self.dice.percent(50) { ppm } else { -ppm })
    }

    fn clock_step_ms(&mut self) -> Result<i64, Infallible> {
        let by_ms = self.dice.spread(50, 6 * HOUR_MS) as i64;
        Ok(if self.dice.percent(50) { by_ms } else { -by_ms })
    }

    fn clock_back_ms(&mut self) -> Result<u64, Infallible> {
        // In half of the cases, keep the step near the permitted offset, so that peers may still accept the
        // clock.
        let most_ms = if self.dice.percent(50) { 2 * self.shape.clock_offset_ms_max } else { 6 * HOUR_MS };
        Ok(self.dice.spread(50, most_ms.max(100)))
    }
}
