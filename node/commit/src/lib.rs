//! Unstable. Embeds the Git commit in Sojourn's binaries.
//!
//! This is a macro, because a build script would recompile every library above it after each commit.

use std::path::{Path, PathBuf};
use std::process::Command;

use proc_macro::TokenStream;

/// `git archive` replaces this with the commit. See `.gitattributes`.
const ARCHIVED_COMMIT: &str = "$Format:%H$";
const DIGITS: usize = 8;

/// Unstable. Expands to the abbreviated commit, with `-dirty` after local changes, or to an empty string if it is unknown.
/// The environment variable `SOJOURN_COMMIT` overrides it.
#[doc(hidden)]
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    let archived = Some(ARCHIVED_COMMIT.to_owned()).filter(|it| !it.starts_with('$'));
    let mut commit = archived.or_else(|| git(&["rev-parse", "HEAD"])).unwrap_or_default();
    commit.truncate(DIGITS);
    if git(&["status", "--porcelain", "--untracked-files=no"]).is_some_and(|changes| !changes.is_empty()) {
        commit += "-dirty";
    }
    // Cargo recompiles the caller when an included file changes.
    let branch = git(&["symbolic-ref", "HEAD"]).unwrap_or_default();
    let includes: String = ["HEAD", "logs/HEAD", &branch]
        .iter()
        .filter_map(|name| Some(workspace().join(git(&["rev-parse", "--git-path", name])?)))
        .filter(|path| path.is_file())
        .filter_map(|path| Some(format!("const _: &[u8] = include_bytes!({:?});", path.to_str()?)))
        .collect();
    format!("{{ {includes} option_env!(\"SOJOURN_COMMIT\").unwrap_or({commit:?}) }}")
        .parse()
        .unwrap_or_default()
}

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Naming the directory keeps Git from finding another project's repository around a copy of the source.
fn git(arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    command.current_dir(workspace()).args(["--git-dir=.git", "--no-optional-locks"]).args(arguments);
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
