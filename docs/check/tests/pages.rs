//! Verifies that every link in the documentation resolves, and that every code block is covered by a check.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests, helpers included")]

use std::path::Path;

use sojourn_docs::{CodeBlock, PROGRAMS, Page, documented_commands, read_all_pages};

/// Third-party tools that the documentation may use unchecked, because CI has no multi-machine cluster to run
/// them against.
const SYSTEM_PROGRAMS: [&str; 14] = [
    "curl",
    "docker",
    "git",
    "helm",
    "kubectl",
    "openssl",
    "redis-benchmark",
    "redis-cli",
    "scp",
    "sha256sum",
    "ssh",
    "systemctl",
    "tar",
    "umask",
];

/// The scripts in `deploy/` and `.ci/` that CI runs or checks.
const CI_CHECKED_SCRIPTS: [&str; 7] =
    ["build", "drill", "drill-alerts", "drill-growth", "release", "run", "scale-in"];

/// TOML sections in the documentation that are not part of the node configuration.
const NON_CONFIG_SECTIONS: [&str; 6] = ["dependencies", "fault", "grant", "key", "limit", "quota"];

fn exists_in_repo(path: &Path) -> bool {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path).exists()
}

#[test]
fn every_link_resolves_to_a_file_and_heading() {
    let mut checked = 0;
    for page in read_all_pages().unwrap() {
        let dir = Path::new(&page.path).parent().unwrap();
        for link in page.links() {
            if link.target.contains("://") {
                continue;
            }
            let (file, anchor) = link.target.split_once('#').unwrap_or((&link.target, ""));
            let path = if file.is_empty() { page.path.clone().into() } else { dir.join(file) };
            assert!(exists_in_repo(&path), "{}: there is no {file}", link.location);
            if !anchor.is_empty() {
                let anchors = Page::read(&path.to_string_lossy()).unwrap().anchors();
                assert!(anchors.contains(anchor), "{}: {file} has no heading #{anchor}", link.location);
            }
            checked += 1;
        }
    }
    assert!(checked > 100, "only {checked} links were found");
}

/// Returns whether a word in inline code claims to be a path in this repository.
fn is_source_path(word: &str) -> bool {
    const DIRECTORIES: [&str; 11] = [
        ".ci",
        ".github",
        "client",
        "deploy",
        "docs",
        "examples",
        "node",
        "proto",
        "sim-tests",
        "src",
        "tests",
    ];
    let is_literal = word
        .chars()
        .all(|letter| letter.is_ascii_lowercase() || letter.is_ascii_digit() || "./_-".contains(letter));
    let is_in_repo = word.split_once('/').is_some_and(|(first, _)| DIRECTORIES.contains(&first));
    // Several crates have these files.
    let is_conventional = ["compat.rs", "lib.rs", "tests.rs"].contains(&word);
    is_literal && !is_conventional && (is_in_repo || word.ends_with(".rs"))
}

#[test]
fn every_source_path_exists() {
    let mut checked = 0;
    let mut missing = Vec::new();
    for (location, code) in read_all_pages().unwrap().iter().flat_map(Page::inline_code) {
        for path in code.split_whitespace().filter(|word| is_source_path(word)) {
            checked += 1;
            missing.extend((!exists_in_repo(Path::new(path))).then(|| format!("{location}: {path}")));
        }
    }
    assert!(
        missing.is_empty(),
        "these paths do not exist; write them from the repository root: {missing:#?}"
    );
    assert!(checked > 50, "only {checked} paths were found");
}

#[test]
fn the_index_lists_every_page() {
    let links = Page::read("docs/README.md").unwrap().links();
    let targets: Vec<String> = links.into_iter().map(|link| format!("docs/{}", link.target)).collect();
    for page in read_all_pages().unwrap() {
        let is_listed = targets.contains(&page.path) || page.path == "docs/README.md";
        assert!(is_listed || !page.path.starts_with("docs/"), "docs/README.md does not list {}", page.path);
    }
}

#[test]
fn every_code_block_is_covered_by_a_check() {
    for page in read_all_pages().unwrap() {
        for block in page.code_blocks() {
            let place = &block.location;
            match block.language.as_str() {
                "sh" | "bash" | "shell" | "console" => {}
                "rust" => {
                    let library = include_str!("../../../client/src/lib.rs");
                    assert!(
                        library.contains(&page.path),
                        "{place}: client/src/lib.rs does not compile the page"
                    );
                }
                "toml" => check_toml(&block),
                "go" | "java" | "js" | "python" | "sql" => {
                    assert!(
                        block.is_run_in_ci,
                        "{place}: add `played` after the language so that CI runs the block"
                    );
                }
                "" | "text" => {
                    let is_command =
                        |line: &str| PROGRAMS.iter().any(|it| line.starts_with(&format!("{it} ")));
                    assert!(
                        !block.text.lines().any(is_command),
                        "{place}: mark the block as ```sh so that it is checked"
                    );
                }
                language => panic!("{place}: no check exists for {language:?} blocks"),
            }
        }
    }
}

/// Asserts that every node configuration key in a TOML block appears in the configuration reference.
fn check_toml(block: &CodeBlock) {
    let reference = Page::read("docs/reference/configuration.md").unwrap();
    let table: toml::Table = block.text.parse().unwrap_or_else(|error| panic!("{}: {error}", block.location));
    for (section, keys) in
        table.iter().filter(|(section, _)| !NON_CONFIG_SECTIONS.contains(&section.as_str()))
    {
        check_config_section(&reference, section, keys.as_table().unwrap(), &block.location);
    }
}

fn check_config_section(reference: &Page, section: &str, keys: &toml::Table, location: &str) {
    let rows = reference.table_rows(section);
    for (key, value) in keys {
        let tables = value.as_array().map_or(&[][..], Vec::as_slice).iter().filter_map(toml::Value::as_table);
        let repeated: Vec<&toml::Table> = tables.collect();
        let is_documented = !repeated.is_empty() || rows.iter().any(|row| row[0] == format!("`{key}`"));
        assert!(is_documented, "{location}: docs/reference/configuration.md has no {section}.{key}");
        repeated
            .into_iter()
            .for_each(|table| check_config_section(reference, &format!("{section}.{key}"), table, location));
    }
}

#[test]
fn every_command_is_covered_by_a_check() {
    for command in documented_commands().unwrap() {
        let program = command.words[0].as_str();
        if program == "cargo" {
            check_cargo_targets_exist(&command.words, &command.location);
            continue;
        }
        let known = PROGRAMS.iter().chain(&SYSTEM_PROGRAMS).chain(&CI_CHECKED_SCRIPTS);
        let is_checked = command.is_run_in_ci || known.copied().any(|known| known == program);
        assert!(
            is_checked,
            "{}: `{program}` is unchecked; mark the block ```sh played to run it in CI, or add it to SYSTEM_PROGRAMS",
            command.location
        );
    }
}

/// Asserts that the packages, binaries, examples and tests named in a `cargo` command exist. CI does not run
/// these commands as written.
fn check_cargo_targets_exist(words: &[String], location: &str) {
    let manifests = [
        include_str!("../../../client/Cargo.toml"),
        include_str!("../../../client/cli/Cargo.toml"),
        include_str!("../../../node/Cargo.toml"),
        include_str!("../../../sim-tests/Cargo.toml"),
    ];
    for pair in words.windows(2).filter(|pair| ["-p", "--bin", "--example"].contains(&pair[0].as_str())) {
        let named = format!("name = \"{}\"", pair[1]);
        assert!(
            manifests.iter().any(|manifest| manifest.contains(&named)),
            "{location}: {pair:?} does not exist"
        );
    }
    for pair in words.windows(2).filter(|pair| pair[0] == "--test") {
        let has_test = |package| exists_in_repo(&Path::new(package).join("tests").join(&pair[1]));
        assert!(
            ["client", "client/cli", "node", "sim-tests"].into_iter().any(has_test),
            "{location}: {pair:?} does not exist"
        );
    }
}

/// Appends the contents of all Rust and Python files under `dir` to `source_text`, recursively.
fn collect_sources(dir: &Path, source_text: &mut String) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect_sources(&path, source_text);
        } else if path.extension().is_some_and(|it| it == "rs" || it == "py") {
            source_text.push_str(&std::fs::read_to_string(path).unwrap());
        }
    }
}

#[test]
fn tests_cited_in_security_controls_exist() {
    let mut source_text = String::new();
    for folder in ["node", "client", "tests"] {
        collect_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(folder), &mut source_text);
    }
    let page = Page::read("docs/security/controls.md").unwrap();
    let headings = [
        "Sessions",
        "Access tokens",
        "Keys and transport",
        "Access control",
        "Denial of service",
        "Vulnerabilities in other products",
    ];
    let rows: Vec<_> = headings.into_iter().flat_map(|heading| page.table_rows(heading)).collect();
    let tests = rows.iter().flat_map(|row| row[2].split_whitespace()).filter(|test| *test != "–");
    for test in tests.map(|test| test.trim_matches('`')) {
        assert!(
            ["fn", "def"].iter().any(|keyword| source_text.contains(&format!("{keyword} {test}("))),
            "{}: the test {test} does not exist",
            page.path
        );
    }
    assert!(rows.len() > 20);
}

#[test]
fn pages_named_in_source_exist() {
    let mut source_text = String::new();
    for directory in ["node", "client", "sim-tests"] {
        collect_sources(
            &Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(directory),
            &mut source_text,
        );
    }
    let words = source_text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"./-".contains(letter));
    let pages: Vec<&str> = words
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| word.starts_with("docs/") && word.ends_with(".md"))
        .collect();
    for page in &pages {
        assert!(exists_in_repo(Path::new(page)), "a Rust file names {page}, which does not exist");
    }
    assert!(pages.len() > 10);
}

#[test]
fn readme_repeats_results_of_the_benchmarks_page() {
    let benchmarks = include_str!("../../reference/benchmarks.md");
    let rows = Page::read("README.md").unwrap().table_rows("Performance");
    for result in rows.iter().flat_map(|row| &row[1..]).flat_map(|cell| cell.split(", ")) {
        assert!(benchmarks.contains(&format!(" {result} ")), "the benchmarks page has no result {result}");
    }
    assert!(!rows.is_empty());
}

/// The word limit of the manual, without the generated CLI reference.
const MANUAL_WORDS_MAX: usize = 75_000;

/// Appends the word count and path of each Markdown file under `dir` to `pages`, recursively.
fn count_words(root: &Path, dir: &str, pages: &mut Vec<(usize, String)>) {
    for entry in std::fs::read_dir(root.join(dir)).unwrap() {
        let file = entry.unwrap().path();
        let path = format!("{dir}/{}", file.file_name().unwrap().to_string_lossy());
        if file.is_dir() {
            count_words(root, &path, pages);
        } else if file.extension().is_some_and(|it| it == "md") {
            pages.push((std::fs::read_to_string(file).unwrap().split_whitespace().count(), path));
        }
    }
}

#[test]
fn manual_stays_within_its_word_limit() {
    let mut pages = Vec::new();
    count_words(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), "docs", &mut pages);
    pages.retain(|(_, path)| path != "docs/reference/cli.md");
    assert!(pages.len() > 50, "only {} pages were found", pages.len());
    pages.sort_unstable();
    let total: usize = pages.iter().map(|(words, _)| *words).sum();
    let largest: Vec<String> =
        pages.iter().rev().take(10).map(|(words, path)| format!("{words:>6} {path}")).collect();
    assert!(
        total <= MANUAL_WORDS_MAX,
        "the manual has {total} words, and the limit is {MANUAL_WORDS_MAX}; the largest pages are:\n{}",
        largest.join("\n")
    );
}
