//! Suppresses the default panic output of simulation threads. Such a panic is a test result, which the CLI
//! prints later with its seed.

use std::cell::RefCell;
use std::panic::{self, PanicHookInfo};

use sojourn_sim::{SIMULATION_THREAD, panic_message, played_here};

use super::output::note;

/// The panics that have occurred on the current thread.
#[derive(Default)]
struct Panics {
    first: Option<String>,
    is_told: bool,
}

thread_local! {
    static PANICS: RefCell<Panics> = RefCell::default();
}

/// Installs a panic hook that prints nothing for the first panic of a simulation, which just ends that run.
///
/// A second panic during unwinding aborts the whole process, so the hook then prints which run caused it. A
/// panic on any other thread is a bug in the simulator, and is printed as usual.
pub(crate) fn silence() {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if std::thread::current().name() == Some(SIMULATION_THREAD) {
            PANICS.with_borrow_mut(|panics| panics.note(info));
        } else {
            report(info);
        }
    }));
}

impl Panics {
    fn note(&mut self, info: &PanicHookInfo<'_>) {
        match &self.first {
            None => self.first = Some(said(info)),
            Some(first) if !self.is_told => {
                let run = played_here().unwrap_or_else(|| "a run".to_owned());
                note(format!("{run} panicked again, which may abort the process; first panic: {first}"));
                self.is_told = true;
            }
            Some(_) => {}
        }
    }
}

fn said(info: &PanicHookInfo<'_>) -> String {
    let said = panic_message(info.payload());
    let place = info.location().map(|at| format!(", {}:{}", at.file(), at.line()));
    format!("{said}{}", place.unwrap_or_default()).replace('\n', " ")
}
