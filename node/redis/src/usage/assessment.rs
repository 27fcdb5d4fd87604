//! Turns the usage of keys and commands into a report.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::observed::{Source, Usage};
use super::prefixes::FamilyAssessment;
use super::report::Severity::{Notice, Problem};
use super::report::{Cause, LibraryReport, UsageFinding, UsageReport};
use super::rule_command::build_rule_command;
use crate::rules::families::{Compatibility, LIBRARIES, Property};

/// The commands that Sojourn rejects only for prefixes that are not listed.
pub(super) const LISTING_COMMANDS: [&str; 2] = ["keys", "scan"];

pub(super) struct Assessment {
    pub(super) report: UsageReport,
    /// The prefixes that look like sessions and have no logout rule, with the number of created keys.
    pub(super) unprotected_prefixes: Vec<(String, u64)>,
}

pub(super) fn assess(usage: &Usage, source: Source) -> Assessment {
    let all_families = &usage.families.disclose();
    let mut families: Vec<_> = all_families
        .iter()
        .map(|(family, counts)| FamilyAssessment { source, family, counts, all_families, usage })
        .collect();
    families.sort_by_key(|it| (!it.family.kind.may_be_session(), Reverse(it.counts.get(Property::Examined))));
    let mut report = UsageReport {
        examined: families.iter().map(|it| it.counts.get(Property::Examined)).sum(),
        libraries: find_libraries(&families, usage, source),
        prefixes: families.iter().map(FamilyAssessment::report).collect(),
        unsupported_commands: usage.commands.clone(),
        ..UsageReport::default()
    };
    report.unsupported_commands.retain(|name, _| !LISTING_COMMANDS.contains(&name.as_str()));
    let mut findings = Vec::from_iter(find_unsupported_libraries(&report));
    findings.extend(find_unsupported_commands(&report, source));
    findings.extend(families.iter().flat_map(FamilyAssessment::findings));
    findings.extend(find_listings(usage, source, &report));
    findings.into_iter().for_each(|finding| report.add_finding(finding));
    if usage.families.dropped_key_count > 0 {
        let count = usage.families.dropped_key_count;
        report
            .not_examined
            .push(format!("{count} keys with rare prefixes, because there are too many prefixes."));
    }
    let unprotected = families.iter().filter(|it| it.is_unprotected_session_like());
    let unprotected_prefixes =
        unprotected.map(|it| (it.family.pattern.to_string(), it.counts.get(Property::Created))).collect();
    Assessment { report, unprotected_prefixes }
}

/// Returns the libraries whose keys were seen, and then the others that send the commands that were seen.
fn find_libraries(families: &[FamilyAssessment<'_>], usage: &Usage, source: Source) -> Vec<LibraryReport> {
    let with_keys = |family: &FamilyAssessment<'_>| {
        let name = family.library_name()?.to_owned();
        Some(LibraryReport { has_keys: true, name, compatibility: family.compatibility() })
    };
    let seen: BTreeSet<_> = families.iter().filter_map(with_keys).collect();
    let is_seen = |name: &str| seen.iter().any(|library| library.name == name);
    // On Sojourn, a library's first write may have failed, so the keys of another do not rule it out.
    let is_explained = |command: &str| {
        source == Source::Redis
            && LIBRARIES.iter().any(|library| is_seen(library.name) && library.sends(command))
    };
    let candidates = LIBRARIES.iter().filter(|library| {
        !is_seen(library.name)
            && usage.commands.keys().any(|command| library.sends(command) && !is_explained(command))
    });
    let candidates: Vec<_> = candidates
        .map(|it| LibraryReport {
            has_keys: false,
            name: it.name.to_owned(),
            compatibility: it.compatibility,
        })
        .collect();
    seen.into_iter().chain(candidates).collect()
}

fn join_names<'a>(libraries: impl Iterator<Item = &'a LibraryReport>) -> String {
    libraries.map(|library| library.name.as_str()).collect::<Vec<_>>().join(", ")
}

fn find_unsupported_libraries(report: &UsageReport) -> Option<UsageFinding> {
    let must_stay = |it: &&LibraryReport| it.has_keys && it.compatibility == Compatibility::MustStayInRedis;
    let names = join_names(report.libraries.iter().filter(must_stay));
    (!names.is_empty()).then(|| {
        let problem = format!("these libraries do not work on Sojourn: {names}");
        UsageFinding::new(
            Problem,
            Cause::UnsupportedLibrary,
            problem,
            "Give them their own connection to Redis.",
        )
    })
}

fn find_unsupported_commands(report: &UsageReport, source: Source) -> Option<UsageFinding> {
    if report.unsupported_commands.is_empty() {
        return None;
    }
    let is_candidate =
        |it: &&LibraryReport| !it.has_keys && it.compatibility == Compatibility::MustStayInRedis;
    let candidates = join_names(report.libraries.iter().filter(is_candidate));
    let names: Vec<_> = report.unsupported_commands.keys().map(|name| describe_command(name)).collect();
    let mut problem = match source {
        Source::Redis => format!("clients send commands that Sojourn lacks: {}", names.join(", ")),
        Source::Sojourn => {
            format!("rejected unsupported Redis commands, so work may be lost: {}", names.join(", "))
        }
    };
    if !candidates.is_empty() {
        problem += &format!(" (possibly from {candidates})");
    }
    Some(UsageFinding::new(
        Problem,
        Cause::UnsupportedCommands,
        problem,
        "Keep the libraries that send them on Redis.",
    ))
}

/// Expands the labels under which a node counts more than a command's name, or less.
fn describe_command(label: &str) -> String {
    match label {
        "other" => "unknown commands".to_owned(),
        "eval" | "evalsha" | "eval_ro" | "evalsha_ro" | "script" | "zrange" | "pubsub" => {
            format!("a feature of {}", label.to_uppercase())
        }
        _ => label.to_uppercase().replace('|', " "),
    }
}

fn find_listings(usage: &Usage, source: Source, report: &UsageReport) -> Option<UsageFinding> {
    let used = LISTING_COMMANDS.into_iter().filter(|name| usage.commands.contains_key(*name));
    let names = used.map(str::to_uppercase).reduce(|first, second| format!("{first} and {second}"))?;
    let (severity, mut problem) = match source {
        // Redis does not say who sent them. It may have been an operator, or an earlier check.
        Source::Redis => {
            (Notice, format!("clients or tools send {names}, which Sojourn allows only for listed prefixes"))
        }
        _ => (Problem, format!("rejected {names}, so a cache may not have been cleared")),
    };
    let libraries = join_names(report.libraries.iter().filter(|it| it.compatibility.lists_keys()));
    if !libraries.is_empty() {
        problem += &format!(" (possibly from {libraries})");
    }
    let remedy = "Keep caches in Redis, or list the prefix of each pattern. With access control, grant the role `export`.";
    let command = Some(build_rule_command("PREFIX", &[("listed", "true")]));
    Some(UsageFinding { command, ..UsageFinding::new(severity, Cause::KeyListing, problem, remedy) })
}
