mod examples;
mod help;
mod reference;

use clap::CommandFactory;

use sojourn_bench::args::{BenchmarkKind, RequestMix};

use super::*;

#[test]
fn clap_definition_is_valid() {
    build_cli_parser().debug_assert();
}

#[test]
fn up_parses_region_and_wan_options() {
    let line = [
        "sojourn",
        "up",
        "--regions",
        "eu,us",
        "--nodes",
        "2",
        "--wan",
        "40ms",
        "--wan-bandwidth",
        "100mbit",
    ];
    let Command::Up(up) = Cli::try_parse_from(line).unwrap().command else {
        panic!("expected the `up` command")
    };
    assert_eq!(up.shape.regions.unwrap(), ["eu", "us"]);
    assert_eq!(up.shape.nodes, Some(2));
    assert_eq!(up.shape.wan.as_millis(), 40);
    assert_eq!(up.shape.wan_bandwidth, Some(12_500_000));
}

#[test]
fn accepts_global_flags_after_subcommand() {
    let cli = Cli::try_parse_from(["sojourn", "status", "--output", "json", "--data", "/x"]).unwrap();
    assert_eq!(cli.output, Format::Json);
    assert_eq!(cli.cluster_selection.data_dir(), std::path::PathBuf::from("/x"));
}

#[test]
fn link_heal_requires_two_regions_or_all_flag() {
    let parse = |rest: &[&str]| Cli::try_parse_from([&["sojourn", "link", "heal"], rest].concat()).is_ok();
    assert!(parse(&["eu", "us"]));
    assert!(parse(&["--all"]));
    assert!(!parse(&[]));
    assert!(!parse(&["eu"]));
    assert!(!parse(&["eu", "us", "--all"]));
}

#[test]
fn rejects_each_quorum_for_reads() {
    let line = ["sojourn", "session", "get", "id", "--consistency", "each-quorum"];
    assert!(Cli::try_parse_from(line).is_err());
}

#[test]
fn explain_and_watch_accept_id_with_leading_hyphen() {
    let line = ["sojourn", "explain", "--output", "json", "shop", "-x7"];
    let cli = Cli::try_parse_from(line).unwrap();
    let Command::Explain(explain) = cli.command else { panic!("expected the `explain` command") };
    assert_eq!((explain.id.as_str(), cli.output), ("-x7", Format::Json));
    let line = ["sojourn", "watch", "shop", "--session", "-x7", "--json"];
    let Command::Watch(watch) = Cli::try_parse_from(line).unwrap().command else {
        panic!("expected the `watch` command")
    };
    assert_eq!((watch.session.as_deref(), watch.json), (Some("-x7"), true));
}

#[test]
fn session_commands_accept_id_with_leading_hyphen() {
    let id_of = |rest: &[&str]| {
        let line = [&["sojourn", "session"], rest, &["--namespace", "shop"]].concat();
        let Command::Session(session) = Cli::try_parse_from(line).unwrap().command else {
            panic!("{rest:?}")
        };
        assert_eq!(
            session.request_target.namespace, "shop",
            "{rest:?}: options after the ID must still be parsed"
        );
        match session.command {
            SessionCommand::Create(_) => panic!("expected a subcommand that takes an ID"),
            SessionCommand::Get(args) => args.target.id,
            SessionCommand::Set(args) => args.target.id,
            SessionCommand::Unset(args) => args.target.id,
            SessionCommand::Add(args) => args.target.id,
            SessionCommand::Touch(args) => args.target.id,
            SessionCommand::Rotate(args) => args.target.id,
            SessionCommand::Revoke(args) => args.target.id,
            SessionCommand::Receipt(args) => args.target.id,
        }
    };
    for id in ["-x7", "-_-", "--x", "-"] {
        assert_eq!(id_of(&["get", id]), id);
        assert_eq!(id_of(&["set", id, "a=b"]), id);
        assert_eq!(id_of(&["unset", id, "a"]), id);
        assert_eq!(id_of(&["add", id, "n=1"]), id);
        assert_eq!(id_of(&["touch", id]), id);
        assert_eq!(id_of(&["rotate", id]), id);
        assert_eq!(id_of(&["revoke", id, "--reason", "lost"]), id);
        assert_eq!(id_of(&["receipt", id, "--token", "AA=="]), id);
    }
    let line = ["sojourn", "principal", "logout", "ada", "--keep", "-x7"];
    let Command::Principal(args) = Cli::try_parse_from(line).unwrap().command else {
        panic!("expected the `principal` command")
    };
    let PrincipalCommand::Logout { keep, .. } = args.command else {
        panic!("expected the `logout` subcommand")
    };
    assert_eq!(keep.as_deref(), Some("-x7"));
}

#[test]
fn session_add_accepts_negative_amount() {
    let line = ["sojourn", "session", "add", "id", "stock=-2", "--member", "tags=a"];
    let Command::Session(session) = Cli::try_parse_from(line).unwrap().command else {
        panic!("expected the `session` command")
    };
    let SessionCommand::Add(add) = session.command else { panic!("expected the `add` subcommand") };
    assert_eq!(add.counters, ["stock=-2"]);
    assert_eq!(add.members, ["tags=a"]);
}

#[test]
fn bench_parses_selection_and_rejects_empty_workload() {
    let parse = |rest: &[&str]| match Cli::try_parse_from([&["sojourn", "bench"], rest].concat())?.command {
        Command::Bench(bench) => Ok(bench),
        other => panic!("expected the `bench` command, got {other:?}"),
    };
    let all = parse(&[]).unwrap();
    assert!(all.is_any_benchmark_selected(&[BenchmarkKind::Memory]));
    assert_eq!(all.request_mix().unwrap(), RequestMix { read_weight: 80, write_weight: 15, touch_weight: 5 });
    let some = parse(&["--only", "reads,synced"]).unwrap();
    assert!(some.is_any_benchmark_selected(&[BenchmarkKind::Unary, BenchmarkKind::Synced]));
    assert!(!some.is_any_benchmark_selected(&[BenchmarkKind::Unary, BenchmarkKind::Bytes]));
    let nothing = parse(&["--reads", "0", "--writes", "0", "--touches", "0"]).unwrap();
    assert!(nothing.request_mix().unwrap_err().contains("nothing to do"));
    assert!(parse(&["--skew", "9"]).is_err_and(|error: clap::Error| error.to_string().contains("0 to 4")));
    assert!(parse(&["--only", "everything"]).is_err());
}

/// Collects every command that has no subcommands, along with its path, such as "session set".
fn collect_leaf_commands(
    command: &clap::Command,
    path: &str,
    leaf_commands: &mut Vec<(String, clap::Command)>,
) {
    for subcommand in command.get_subcommands().filter(|subcommand| subcommand.get_name() != "help") {
        collect_leaf_commands(subcommand, &format!("{path} {}", subcommand.get_name()), leaf_commands);
    }
    if !command.has_subcommands() {
        leaf_commands.push((path.trim().to_owned(), command.clone()));
    }
}

#[test]
fn json_and_namespace_flags_are_consistent_across_commands() {
    let mut command = Cli::command();
    command.build();
    let mut leaf_commands = Vec::new();
    collect_leaf_commands(&command, "", &mut leaf_commands);
    assert!(leaf_commands.len() > 30, "{}", leaf_commands.len());
    for (path, command) in leaf_commands {
        let json = command.get_arguments().find(|it| it.get_id() == JSON_OUTPUT_ARG_ID);
        let expected = if path == "session set" { "json-output" } else { "json" };
        assert_eq!(json.and_then(clap::Arg::get_long), Some(expected), "{path}");
        let is_positional = |it: &clap::Arg| it.get_value_names().is_some_and(|names| names == ["NAMESPACE"]);
        if command.get_positionals().any(is_positional) {
            assert!(command.get_arguments().any(|it| it.get_long() == Some("namespace")), "{path}");
        }
    }
}

#[test]
fn json_value_flag_is_distinct_from_json_output_flag() {
    let parse = |line: &[&str]| {
        let cli = Cli::try_parse_from(line).unwrap();
        let format = cli.output_format();
        let Command::Session(session) = cli.command else { panic!("expected the `session` command") };
        let SessionCommand::Set(set) = session.command else { panic!("expected the `set` subcommand") };
        (format, set.json)
    };
    assert_eq!(parse(&["sojourn", "session", "set", "id", "a=1", "--json"]), (Format::Human, true));
    assert_eq!(parse(&["sojourn", "--json", "session", "set", "id", "a=1"]), (Format::Json, false));
    assert_eq!(parse(&["sojourn", "session", "set", "id", "a=1", "--json-output"]), (Format::Json, false));
    assert_eq!(Cli::try_parse_from(["sojourn", "status", "--json"]).unwrap().output_format(), Format::Json);
    assert_eq!(Cli::try_parse_from(["sojourn", "watch", "--json"]).unwrap().output_format(), Format::Json);
}

#[test]
fn explain_treats_single_argument_as_session_id() {
    let parse = |rest: &[&str]| {
        let cli = Cli::try_parse_from([&["sojourn", "explain"], rest].concat()).unwrap();
        let Command::Explain(explain) = cli.command else { panic!("expected the `explain` command") };
        explain.namespace_and_session_id().map(|(namespace, id)| format!("{namespace} {id}"))
    };
    assert_eq!(parse(&["-x7", "--region", "us"]).unwrap(), "default -x7");
    assert_eq!(parse(&["shop", "-x7", "--region", "us"]).unwrap(), "shop -x7");
    assert_eq!(parse(&["--namespace", "shop", "x7"]).unwrap(), "shop x7");
    assert!(parse(&["--namespace", "shop", "bank", "x7"]).unwrap_err().contains("twice"));
}

#[test]
fn rejects_duplicate_or_missing_namespace() {
    let parse = |line: &[&str]| Cli::try_parse_from(line);
    for twice in [
        &["sojourn", "watch", "shop", "--namespace", "bank"][..],
        &["sojourn", "policy", "show", "shop", "--namespace", "bank"],
        &["sojourn", "policy", "set", "shop", "--namespace", "bank"],
        &["sojourn", "namespace", "export", "shop", "--all", "--dir", "x", "--key-file", "k"],
        &["sojourn", "namespace", "logout", "shop", "--namespace", "bank"],
        &["sojourn", "namespace", "logout"],
    ] {
        assert!(parse(twice).is_err(), "{twice:?}");
    }
    let Command::Archive(archive) =
        parse(&["sojourn", "archive", "--namespace", "shop", "--dir", "x"]).unwrap().command
    else {
        panic!("expected the `archive` command")
    };
    assert_eq!(archive.source.namespace.name(), "shop");
}
