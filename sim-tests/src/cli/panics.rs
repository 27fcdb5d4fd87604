//! Suppresses the default panic output of simulation threads. Such a panic is a test result, which the CLI
//! prints later with its seed.

use std::cell::RefCell;
use std::panic::{self, PanicHookInfo};

use sojourn_sim::internal::{SIMULATION_THREAD_NAME, current_run_description, panic_message};

use super::output::print_diagnostic;

/// The panics that have occurred on the current thread.
#[derive(Default)]
struct ThreadPanicHistory {
    first_panic_message: Option<String>,
    has_reported_second_panic: bool,
}

thread_local! {
    static PANIC_HISTORY: RefCell<ThreadPanicHistory> = RefCell::default();
}

/// Installs a panic hook that prints nothing for the first panic on a simulation thread, because that panic
/// is reported later as the run's failure.
///
/// A second panic during unwinding aborts the whole process, so the hook then prints which run caused it. A
/// panic on any other thread is a bug in the simulator, and is printed as usual.
pub(crate) fn install_quiet_panic_hook() {
    let default_hook = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        if std::thread::current().name() == Some(SIMULATION_THREAD_NAME) {
            PANIC_HISTORY.with_borrow_mut(|panics| panics.record_panic(info));
        } else {
            default_hook(info);
        }
    }));
}

impl ThreadPanicHistory {
    fn record_panic(&mut self, info: &PanicHookInfo<'_>) {
        match &self.first_panic_message {
            None => self.first_panic_message = Some(describe_panic(info)),
            Some(first) if !self.has_reported_second_panic => {
                let run = current_run_description().unwrap_or_else(|| "a run".to_owned());
                print_diagnostic(format!(
                    "{run} panicked again, which may abort the process; first panic: {first}"
                ));
                self.has_reported_second_panic = true;
            }
            Some(_) => {}
        }
    }
}

fn describe_panic(info: &PanicHookInfo<'_>) -> String {
    let message = panic_message(info.payload());
    let location = info.location().map(|at| format!(", {}:{}", at.file(), at.line()));
    format!("{message}{}", location.unwrap_or_default()).replace('\n', " ")
}
