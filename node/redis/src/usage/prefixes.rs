//! Assesses one key family.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::{BTreeMap, BTreeSet};

use super::observed::{Source, Usage};
use super::report::Severity::{Notice, Problem};
use super::report::{Cause, LogoutVerdict, PrefixReport, Severity, UsageFinding, UserVerdict};
use super::rule_command::build_rule_command;
use crate::rules::families::{
    Compatibility, Family, FamilyCounts, KeyKind, Library, Property, SPRING_SESSION, names_login_sessions,
    suggests_records, suggests_sessions,
};

/// How many keys with generated IDs look like sessions without other evidence.
const SESSION_LIKE_KEYS_MIN: u32 = 5;
/// The default prefixes of libraries that reuse an ID after a logout, where `never` would lock users out.
const ID_REUSING_PREFIXES: [&str; 4] = ["_oauth2_proxy-", "authelia-session", "session_", "starsessions."];
const MASKED_PREFIX_REMEDY: &str =
    "The prefix is not shown in full, because it may identify somebody, so fill it in.";

pub(super) struct FamilyAssessment<'a> {
    pub(super) source: Source,
    pub(super) family: &'a Family,
    pub(super) counts: &'a FamilyCounts,
    pub(super) all_families: &'a BTreeMap<Family, FamilyCounts>,
    pub(super) usage: &'a Usage,
}

impl FamilyAssessment<'_> {
    fn has(&self, property: Property) -> bool {
        self.counts.get(property) > 0
    }

    fn is_true_of_all(&self, property: Property) -> bool {
        self.counts.get(property) == self.counts.get(Property::Examined)
    }

    fn prefix(&self) -> String {
        self.family.pattern.to_string()
    }

    pub(super) fn library_name(&self) -> Option<&str> {
        match &self.family.kind {
            KeyKind::Session(name) => name.as_deref(),
            KeyKind::Library(name) => Some(name),
            KeyKind::CachedSession => Some("Django cached_db sessions"),
            KeyKind::SpringIndex => Some(SPRING_SESSION),
            KeyKind::SessionLike | KeyKind::Other => None,
        }
    }

    pub(super) fn compatibility(&self) -> Compatibility {
        let library = self.library_name().and_then(Library::find);
        library.map_or(Compatibility::Works, |library| library.compatibility)
    }

    pub(super) fn report(&self) -> PrefixReport {
        let is_session = match self.family.kind {
            KeyKind::SessionLike => self.looks_like_sessions(),
            ref kind => kind.may_be_session(),
        };
        let is_final = self.is_true_of_all(Property::Protected) && self.family.kind != KeyKind::CachedSession;
        PrefixReport {
            database: self.family.database,
            prefix: self.prefix(),
            library: self.library_name().map(str::to_owned),
            examined: self.counts.get(Property::Examined),
            types: self.counts.types.clone(),
            logouts: is_session.then_some(if is_final {
                LogoutVerdict::Final
            } else {
                LogoutVerdict::NotFinal
            }),
            users: is_session.then(|| self.user_verdict()),
        }
    }

    fn user_verdict(&self) -> UserVerdict {
        let is_unknown = self.has(Property::UserAmbiguous) || self.has(Property::UserUnreadable);
        if is_unknown && self.has_spring_index() {
            UserVerdict::Indexed
        } else if self.has(Property::UserAmbiguous) {
            UserVerdict::Ambiguous
        } else if is_unknown || self.likely_user_path().is_some() {
            UserVerdict::Unreadable
        } else if self.has(Property::UserNamed) {
            UserVerdict::Readable
        } else {
            UserVerdict::Anonymous
        }
    }

    fn is_spring(&self) -> bool {
        self.library_name() == Some(SPRING_SESSION)
    }

    /// Compares the undisclosed patterns, because several namespaces can be printed as one.
    fn has_spring_index(&self) -> bool {
        let has_index = |(sessions, _): &(&Family, &FamilyCounts)| {
            let prefix = sessions.pattern.to_string();
            let namespace = prefix.strip_suffix(":sessions:").unwrap_or(&prefix);
            let is_equal =
                |(ours, theirs): (&str, &str)| ours == theirs || ours.contains('*') || theirs.contains('*');
            self.usage.families.entries().any(|(other, _)| {
                other.kind == KeyKind::SpringIndex
                    && other.database == sessions.database
                    && namespace.split(':').zip(other.pattern.to_string().split(':')).all(is_equal)
            })
        };
        self.is_spring() && self.usage.families.origins_of(self.family).iter().all(has_index)
    }

    fn likely_user_path(&self) -> Option<&str> {
        self.counts.user_path_matches.iter().max_by_key(|(_, count)| **count).map(|(path, _)| path.as_str())
    }

    pub(super) fn findings(&self) -> Vec<UsageFinding> {
        let mut findings = Vec::from_iter(self.find_unstorable_keys());
        findings.extend(
            match &self.family.kind {
                KeyKind::Session(_) => [self.find_unprotected_library(), self.find_unknown_users()],
                KeyKind::SessionLike => [self.find_session_like_keys(), None],
                KeyKind::CachedSession => [Some(self.describe_cached_sessions()), None],
                KeyKind::Library(_) => [self.find_unlisted_cache(), None],
                KeyKind::SpringIndex | KeyKind::Other => [None, None],
            }
            .into_iter()
            .flatten(),
        );
        findings
    }

    fn finding(&self, severity: Severity, cause: Cause, problem: &str, remedy: &str) -> UsageFinding {
        let prefix = self.prefix();
        let keys = match prefix.is_empty() {
            true => "Redis keys without a prefix".to_owned(),
            false => format!("Redis keys that start with {prefix:?}"),
        };
        let library = self.library_name().map(|name| format!(" ({name})")).unwrap_or_default();
        let problem = format!("{keys}{library} {problem}");
        UsageFinding { prefix: Some(prefix), ..UsageFinding::new(severity, cause, problem, remedy) }
    }

    /// Adds the command that sets `options` for this prefix, or says how to write it.
    fn with_rule(&self, mut finding: UsageFinding, options: &[(&str, &str)]) -> UsageFinding {
        if self.family.pattern.is_masked() {
            finding.remedy = format!("{} {MASKED_PREFIX_REMEDY}", finding.remedy);
            finding.command = Some(build_rule_command("PREFIX", options));
        } else {
            finding.command = Some(build_rule_command(&self.prefix(), options));
        }
        finding
    }

    fn find_unstorable_keys(&self) -> Option<UsageFinding> {
        // The library has a separate finding.
        if self.compatibility() == Compatibility::MustStayInRedis {
            return None;
        }
        if self.has(Property::UnsupportedType) {
            let types = self
                .counts
                .types
                .keys()
                .filter(|name| !["string", "hash", "set", "zset"].contains(&&***name));
            let types = types.map(String::as_str).collect::<Vec<_>>().join(", ");
            let problem = format!("have a type that Sojourn lacks: {types}");
            return Some(self.finding(Problem, Cause::UnsupportedType, &problem, "Keep them in Redis."));
        }
        let remedy = "Keep them in Redis, or make them smaller.";
        self.has(Property::TooLarge)
            .then(|| self.finding(Problem, Cause::TooLarge, "exceed Sojourn's size limits", remedy))
    }

    fn find_unlisted_cache(&self) -> Option<UsageFinding> {
        let library = self.library_name().and_then(Library::find)?;
        let is_needed = match self.source {
            // Redis's statistics cannot show it: they include the scans of earlier checks, and a clear may be rare.
            Source::Redis => library.compatibility == Compatibility::NeedsListing,
            _ => self.usage.commands.keys().any(|command| library.sends(command)),
        };
        let severity = if is_needed { Problem } else { Notice };
        (library.compatibility.lists_keys() && !self.is_true_of_all(Property::Listed)).then(|| {
            let problem = "cannot be cleared by pattern, because Sojourn does not store their names";
            let remedy = "If the application clears them, keep the cache in Redis, or store the names.";
            // The rule would store session IDs too.
            if self.prefix().is_empty() || self.neighbors().iter().any(|kind| kind.may_be_session()) {
                let remedy =
                    "If the application clears them, keep the cache in Redis, or give it a separate prefix.";
                return self.finding(severity, Cause::KeyListing, problem, remedy);
            }
            self.with_rule(self.finding(severity, Cause::KeyListing, problem, remedy), &[("listed", "true")])
        })
    }

    fn describe_cached_sessions(&self) -> UsageFinding {
        let problem = "are reloaded from Django's own database, so logouts through Sojourn do not end them";
        self.finding(Problem, Cause::CachedSessions, problem, "Use the engine sojourn.django or cache.")
    }

    fn find_unprotected_library(&self) -> Option<UsageFinding> {
        (!self.is_true_of_all(Property::Protected) && !self.is_true_of_all(Property::ExplicitRule))
            .then(|| self.describe_reused_ids())
    }

    fn describe_reused_ids(&self) -> UsageFinding {
        let problem = "have no logout rule, so a stale write can undo a logout, as in Redis";
        let remedy = "Their library can reuse a session ID, so the rule `never` could lock users out.";
        self.finding(Notice, Cause::LogoutNotFinal, problem, remedy)
    }

    /// Returns the kinds of the other keys that a rule for this prefix would cover.
    fn neighbors(&self) -> Vec<&KeyKind> {
        self.usage.families.kinds_sharing_prefix(self.family)
    }

    fn has_users(&self) -> bool {
        self.has(Property::UserNamed) || self.likely_user_path().is_some()
    }

    fn has_id_reusing_prefix(&self) -> bool {
        ID_REUSING_PREFIXES.iter().any(|known| self.prefix().starts_with(known))
    }

    /// Returns whether the prefix or the values point to sessions, so that the number of keys does not matter.
    fn has_session_evidence(&self) -> bool {
        self.has(Property::LoginMarker) || self.has_id_reusing_prefix() || suggests_sessions(&self.prefix())
    }

    fn looks_like_sessions(&self) -> bool {
        self.has_session_evidence() || self.counts.distinct_keys.at_least() >= SESSION_LIKE_KEYS_MIN
    }

    /// `never` loses writes to other keys, and a user does not distinguish a login from a cart or a chat.
    fn are_login_sessions(&self) -> bool {
        let prefix = self.prefix();
        let has_logins = self.has(Property::LoginMarker) && suggests_sessions(&prefix);
        !self.has_suffix() && (has_logins || self.has_users() && names_login_sessions(&prefix))
    }

    /// Returns whether the names continue after the ID. Such keys can be deleted and written again within a session.
    fn has_suffix(&self) -> bool {
        self.usage.families.origins_of(self.family).iter().any(|(origin, _)| origin.pattern.is_masked())
    }

    pub(super) fn is_unprotected_session_like(&self) -> bool {
        self.lacks_logout_rule() && self.rate_session_like_keys() == Problem
    }

    fn lacks_logout_rule(&self) -> bool {
        self.family.kind == KeyKind::SessionLike
            && self.looks_like_sessions()
            && !self.is_true_of_all(Property::ExplicitRule)
    }

    fn rate_session_like_keys(&self) -> Severity {
        let prefix = self.prefix();
        // These may be a library's anonymous sessions or other data, and no rule could end a false warning.
        let is_secondary = prefix.is_empty()
            || self.has_suffix()
            || self.neighbors().iter().any(|kind| matches!(kind, KeyKind::Session(_)));
        // A prefix that varies usually groups the data of each user.
        let are_frequent_and_unexplained = || {
            (self.source == Source::Redis || self.has(Property::FrequentOnOneNode))
                && !suggests_records(&prefix)
                && self.usage.families.origins_of(self.family).len() == 1
        };
        let is_problem = (!is_secondary || self.has_users())
            && (self.has_session_evidence() || are_frequent_and_unexplained());
        if is_problem { Problem } else { Notice }
    }

    fn find_session_like_keys(&self) -> Option<UsageFinding> {
        if !self.lacks_logout_rule() {
            return None;
        }
        let problem = "look like sessions but have no logout rule, so a stale write can undo a logout";
        let describe = |remedy: &str| {
            self.finding(self.rate_session_like_keys(), Cause::LogoutNotFinal, problem, remedy)
        };
        let recommend = |remedy: &str, rule: &str| {
            let mut options = vec![("after-delete", rule)];
            if let Some(path) = self.likely_user_path().filter(|_| self.has_own_prefix()) {
                options.extend(self.principal_options(path));
            }
            self.with_rule(describe(remedy), &options)
        };
        // `always` would override the built-in rules of other sessions. It changes nothing for other keys.
        let can_be_dismissed = !self.prefix().is_empty()
            && !self.neighbors().iter().any(|kind| matches!(kind, KeyKind::Session(_)));
        Some(if self.has_id_reusing_prefix() && can_be_dismissed {
            let remedy = "Libraries with this prefix reuse session IDs, so `never` could lock users out. Confirm `always`.";
            recommend(remedy, "always")
        } else if !self.has_own_prefix() {
            let dismissal = if can_be_dismissed { " Otherwise, set the rule `always`." } else { "" };
            describe(&format!(
                "If they are sessions, give them a separate prefix, because a rule would cover other keys too.{dismissal}"
            ))
        } else if self.are_login_sessions() {
            let remedy = "If they are sessions, and your library generates a new ID after a logout, add this rule. \
                          Otherwise, use `always` instead of `never`.";
            recommend(remedy, "never")
        } else {
            describe(
                "If they are login sessions, and no name is used again after a delete, set the rule `never`. It \
                 loses writes to other keys, so otherwise set `always`.",
            )
        })
    }

    fn has_own_prefix(&self) -> bool {
        !self.prefix().is_empty() && self.neighbors().is_empty()
    }

    /// A rule replaces the paths of its prefix in all databases, so this repeats those in use before `added`.
    fn principal_options<'a>(&'a self, added: &'a str) -> Vec<(&'a str, &'a str)> {
        let prefix = self.family.pattern.to_string();
        let covered = self.all_families.iter().filter(|(other, _)| {
            other.kind == self.family.kind && other.pattern.to_string().starts_with(&prefix)
        });
        let in_use: BTreeSet<_> = covered.flat_map(|(_, counts)| &counts.user_paths_in_use).collect();
        let mut seen = BTreeSet::new();
        let paths = in_use.into_iter().map(|(_, path)| path.as_str()).chain([added]);
        paths.filter(|path| seen.insert(*path)).map(|path| ("principal", path)).collect()
    }

    fn find_inferred_users(&self) -> Option<UsageFinding> {
        let problem = "have a custom user class, whose `username` field Sojourn takes for the user";
        let remedy = "If `getUsername()` returns something else, use Spring's indexed repository, or set the path to \
                      the user. Otherwise, logouts and session limits apply to the wrong name.";
        (self.has(Property::UserInferred) && !self.has_spring_index())
            .then(|| self.finding(Notice, Cause::UserInferred, problem, remedy))
    }

    fn find_unknown_users(&self) -> Option<UsageFinding> {
        let verdict = self.user_verdict();
        let (cause, problem) = match verdict {
            UserVerdict::Ambiguous => (
                Cause::UserAmbiguous,
                "have several fields that could be the user, so a global logout misses them",
            ),
            UserVerdict::Unreadable if self.has(Property::UserNamed) => (
                Cause::UserUnreadable,
                "include sessions whose user Sojourn cannot read, so a global logout misses those",
            ),
            UserVerdict::Unreadable => {
                (Cause::UserUnreadable, "have no user that Sojourn can read, so a global logout misses them")
            }
            UserVerdict::Anonymous => (
                Cause::UserUnreadable,
                "name no user in the sample, so a global logout would end none of them",
            ),
            UserVerdict::Readable => return self.find_inferred_users(),
            UserVerdict::Indexed => return None,
        };
        if self.has(Property::ExplicitUserPath) && !self.has(Property::HasUserPath) {
            return None;
        }
        let path = self.likely_user_path();
        // Spring's index keys have other owners than their sessions.
        let may_have_unseen_index =
            self.is_spring() && self.source == Source::Sojourn && !self.has(Property::SeveralOnOneNode);
        // The operator's path works, and the other sessions only have a field that could be a user.
        let is_settled = self.has(Property::ExplicitUserPath)
            && self.has(Property::UserNamed)
            && !self.has(Property::UserUnreadable)
            && !self.has(Property::UserAmbiguous);
        // Many libraries have no notion of a user, so a site may have none either.
        let expects_users =
            path.is_some() || self.has(Property::HasUserPath) || self.has(Property::LoginMarker);
        let is_problem =
            verdict != UserVerdict::Anonymous && expects_users && !may_have_unseen_index && !is_settled;
        let describe =
            |remedy: &str| self.finding(if is_problem { Problem } else { Notice }, cause, problem, remedy);
        let index = if self.is_spring() { "Use Spring's indexed repository, or set" } else { "Set" };
        if !self.has_own_prefix() {
            let hint = path.map(|path| format!(", which may be {path},")).unwrap_or_default();
            return Some(describe(&format!(
                "{index} the path to the user{hint} once these sessions have a separate prefix. A rule for this \
                 one would cover other keys, which a global logout could then delete or miss."
            )));
        }
        let remedy = match path {
            Some(_) => format!(
                "{index} the path to the user. The last one has a value; check that it identifies the user."
            ),
            None if verdict == UserVerdict::Anonymous => {
                "If users are logged in, set the path to the user instead of PATH.".to_owned()
            }
            None => format!(
                "{index} the path to the user instead of PATH. Encrypted sessions have none; an empty path accepts that."
            ),
        };
        Some(self.with_rule(describe(&remedy), &self.principal_options(path.unwrap_or("PATH"))))
    }
}
