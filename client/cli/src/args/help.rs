//! Lays out the `--help` output. It groups the commands by task, and shows the cluster selection flags only
//! for commands that use them.

use std::fmt::Write;

use clap::{Arg, Command, CommandFactory};
use sojourn_toolkit::args::access::CLUSTER_SELECTION_HEADING;

use super::Cli;

/// The sections of the command list in `--help`, as `(heading, command names)` pairs. Every visible command
/// is in one section.
pub(super) const COMMANDS_BY_HELP_HEADING: [(&str, &[&str]); 7] = [
    ("Try it locally", &["demo", "up", "link"]),
    ("Sessions", &["session", "principal", "policy", "watch", "forward", "explain", "archive"]),
    ("Monitoring", &["status", "doctor", "top", "members", "layout"]),
    ("Cluster management", &["prepare", "context", "node", "region", "upgrade", "size", "kubernetes"]),
    ("Backup and migration", &["backup", "restore", "namespace", "check", "import", "export"]),
    ("Security", &["access", "api-key", "certificate", "redis-rule", "audit", "keys"]),
    ("Testing and shell setup", &["soak", "bench", "completions", "manual"]),
];

const LOCAL_CLUSTER_FLAGS: &[&str] = &["data", "context"];

/// The cluster selection flags that each command's help shows, as `(command path, flag names)` pairs. A
/// command that is not listed shows all of those flags.
const VISIBLE_CLUSTER_FLAGS_BY_COMMAND: &[(&str, &[&str])] = &[
    ("up", &["data"]),
    ("bench", &["data"]),
    ("link", LOCAL_CLUSTER_FLAGS),
    ("node kill", LOCAL_CLUSTER_FLAGS),
    ("node stop", LOCAL_CLUSTER_FLAGS),
    ("node restart", LOCAL_CLUSTER_FLAGS),
    ("node list", LOCAL_CLUSTER_FLAGS),
    ("context", &[]),
    ("context add", &["endpoints", "ca", "cert", "key", "crl", "proxied"]),
    ("demo", &[]),
    ("prepare", &[]),
    ("size", &[]),
    ("kubernetes secrets", &[]),
    ("kubernetes configure", &[]),
    ("kubernetes check-redis", &[]),
    ("kubernetes check-http", &[]),
    ("namespace key", &[]),
    ("import", &[]),
    ("export", &[]),
    ("access test", &[]),
    ("audit", &[]),
    ("completions", &[]),
    ("manual", &[]),
];

/// The examples and exit codes at the end of `sojourn --help`. A test runs the examples in order, and expects
/// an example to fail only if its comment says "fails".
pub(super) const TOP_LEVEL_HELP_FOOTER: &str = "\
Examples (run `sojourn up` first, and these in a second terminal):
  sojourn status
  sojourn session create --region eu --principal alice --consistency all
  sojourn session get ID --region us    # ID is what `create` printed
  sojourn link isolate eu               # start a network partition
  sojourn doctor                        # fails once the partition is detected
  sojourn principal logout alice --region us
  sojourn session get ID --region eu    # eu has not seen the logout yet
  sojourn link rejoin eu                # heal the partition
  sojourn session get ID --region eu    # fails once the logout has arrived

Exit codes: 0 success, 1 failure or failed check, 2 invalid usage, 3 cluster
unreachable or timed out, 4 rejected by the cluster, 5 applied but not yet
confirmed as widely as requested.

Run `sojourn help COMMAND` for a command's options and examples.";

/// Builds the command-line parser, with the custom layout of the `--help` output.
pub(crate) fn build_cli_parser() -> Command {
    let command = Cli::command();
    let flags: Vec<Arg> = command
        .get_arguments()
        .filter(|arg| arg.get_help_heading() == Some(CLUSTER_SELECTION_HEADING))
        .cloned()
        .collect();
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{}Options:\n{{options}}{{after-help}}",
        render_grouped_command_list(&command)
    );
    let command = command.help_template(template);
    VISIBLE_CLUSTER_FLAGS_BY_COMMAND.iter().fold(command, |command, (path, used)| {
        let path: Vec<&str> = path.split(' ').collect();
        hide_unused_cluster_flags(command, &path, &flags, used)
    })
}

/// Renders the command list for `--help`, grouped under headings. This is necessary because clap does not
/// support headings for subcommands.
fn render_grouped_command_list(command: &Command) -> String {
    let mut text = String::new();
    for (heading, names) in COMMANDS_BY_HELP_HEADING {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{heading}:");
        for name in names {
            let about = command.find_subcommand(name).and_then(Command::get_about);
            let _ = writeln!(text, "  {name:<13}{}", about.map(ToString::to_string).unwrap_or_default());
        }
        text.push('\n');
    }
    text
}

/// Hides unused flags in the help of the subcommand at `path`. A flag in `flags` is unused if `used` does not
/// list it. Hidden flags are still accepted, because scripts pass them to every command.
fn hide_unused_cluster_flags(command: Command, path: &[&str], flags: &[Arg], used: &[&str]) -> Command {
    match path.split_first() {
        Some((name, rest)) => command
            .mut_subcommand(name, |subcommand| hide_unused_cluster_flags(subcommand, rest, flags, used)),
        None => {
            // Redefine each global flag on the subcommand. In clap, that definition replaces the inherited
            // one.
            command.args(flags.iter().map(|flag| flag.clone().hide(!used.contains(&flag.get_id().as_str()))))
        }
    }
}
