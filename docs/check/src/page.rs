//! Parses a Markdown page into its code blocks, headings, links and tables.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

use crate::Error;

/// The directories that contain documentation pages, relative to the repository root. Subdirectories are not
/// searched.
const PAGE_DIRECTORIES: [&str; 13] = [
    "",
    "deploy",
    "docs",
    "docs/deploy",
    "docs/guides",
    "docs/internals",
    "docs/operate",
    "docs/reference",
    "docs/security",
    "docs/start",
    "proto",
    "sim-tests",
    "tests",
];

/// A Markdown page of the documentation.
pub struct Page {
    /// The page's path, relative to the repository root.
    pub path: String,
    text: String,
}

/// A fenced code block in a page.
pub struct CodeBlock {
    /// The location of the code block, as `path:line`.
    pub location: String,
    /// The block's language, which is the first word after the opening fence.
    pub language: String,
    /// Whether `tests/examples` executes the block. Such a block has the word `played` after its
    /// language.
    pub is_run_in_ci: bool,
    /// The contents of the block, without the fences.
    pub text: String,
}

/// A link or an image in a page.
pub struct Link {
    /// The location of the link, as `path:line`.
    pub location: String,
    /// The link's destination, exactly as written.
    pub target: String,
}

/// Returns the path of the repository root.
pub(crate) fn repo_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Reads all pages of the documentation.
///
/// # Errors
/// Fails if a directory or page cannot be read.
pub fn read_all_pages() -> Result<Vec<Page>, Error> {
    let mut pages = Vec::new();
    for dir in PAGE_DIRECTORIES {
        let read_error = |source| Error::File { path: dir.to_owned(), source };
        let mut names = BTreeSet::new();
        for entry in std::fs::read_dir(repo_root().join(dir)).map_err(read_error)? {
            names.insert(entry.map_err(read_error)?.file_name().to_string_lossy().into_owned());
        }
        for name in names.iter().filter(|name| name.ends_with(".md")) {
            pages.push(Page::read(&format!("{dir}/{name}"))?);
        }
    }
    Ok(pages)
}

impl Page {
    /// Reads the page at `path`, which is relative to the repository root.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn read(path: &str) -> Result<Self, Error> {
        let path = path.trim_start_matches('/').to_owned();
        match std::fs::read_to_string(repo_root().join(&path)) {
            Ok(text) => Ok(Self { path, text }),
            Err(source) => Err(Error::File { path, source }),
        }
    }

    fn markdown_events(&self) -> impl Iterator<Item = (Event<'_>, Range<usize>)> {
        Parser::new_ext(&self.text, Options::ENABLE_TABLES).into_offset_iter()
    }

    fn format_location(&self, range: &Range<usize>) -> String {
        let before = self.text.get(..range.start).unwrap_or_default();
        format!("{}:{}", self.path, 1 + before.matches('\n').count())
    }

    /// Returns the page's fenced code blocks.
    #[must_use]
    pub fn code_blocks(&self) -> Vec<CodeBlock> {
        let mut blocks = Vec::new();
        let mut in_code_block = false;
        for (event, range) in self.markdown_events() {
            match event {
                Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(info))) => {
                    let mut words = info.split_whitespace();
                    let language = words.next().unwrap_or_default().to_owned();
                    let is_run_in_ci = words.next() == Some("played");
                    blocks.push(CodeBlock {
                        location: self.format_location(&range),
                        language,
                        is_run_in_ci,
                        text: String::new(),
                    });
                    in_code_block = true;
                }
                Event::End(TagEnd::CodeBlock) => in_code_block = false,
                Event::Text(text) if in_code_block => {
                    blocks.last_mut().into_iter().for_each(|block| block.text.push_str(&text));
                }
                _ => {}
            }
        }
        blocks
    }

    /// Returns the page's inline code spans, as `(location, code)` pairs.
    #[must_use]
    pub fn inline_code(&self) -> Vec<(String, String)> {
        let code = |(event, range)| match event {
            Event::Code(text) => Some((self.format_location(&range), text.into_string())),
            _ => None,
        };
        self.markdown_events().filter_map(code).collect()
    }

    /// Returns the page's links and images.
    #[must_use]
    pub fn links(&self) -> Vec<Link> {
        let link = |(event, range)| match event {
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                Some(Link { location: self.format_location(&range), target: dest_url.into_string() })
            }
            _ => None,
        };
        self.markdown_events().filter_map(link).collect()
    }

    /// Returns the anchor of each heading, as GitHub generates it. A link can refer to these after `#`.
    #[must_use]
    pub fn anchors(&self) -> BTreeSet<String> {
        let mut anchors = BTreeSet::new();
        let mut heading: Option<String> = None;
        for (event, _) in self.markdown_events() {
            match event {
                Event::Start(Tag::Heading { .. }) => heading = Some(String::new()),
                Event::Text(text) | Event::Code(text) => {
                    heading.iter_mut().for_each(|heading| heading.push_str(&text));
                }
                Event::End(TagEnd::Heading(_)) => {
                    let first = heading.take().map(|heading| heading_to_anchor(&heading)).unwrap_or_default();
                    // GitHub makes repeated headings unique by appending `-1`, `-2` and so on.
                    let more = (1..).map(|number| format!("{first}-{number}"));
                    let free = std::iter::once(first.clone()).chain(more).find(|it| !anchors.contains(it));
                    anchors.extend(free);
                }
                _ => {}
            }
        }
        anchors
    }

    /// Returns the body rows of all tables between the heading `section_title` and the next heading. Inline
    /// code keeps its backticks.
    #[must_use]
    pub fn table_rows(&self, section_title: &str) -> Vec<Vec<String>> {
        let mut rows = Vec::<Vec<String>>::new();
        let mut heading = None;
        let mut in_section = false;
        let mut is_row = false;
        let mut is_cell = false;
        for (event, _) in self.markdown_events() {
            match event {
                Event::Start(Tag::Heading { .. }) => heading = Some(String::new()),
                Event::End(TagEnd::Heading(_)) => {
                    in_section = heading.take().as_deref() == Some(section_title)
                }
                Event::Start(Tag::TableRow) if in_section => {
                    rows.push(Vec::new());
                    is_row = true;
                }
                Event::End(TagEnd::TableRow) => is_row = false,
                Event::Start(Tag::TableCell) if is_row => {
                    rows.last_mut().into_iter().for_each(|row| row.push(String::new()));
                    is_cell = true;
                }
                Event::End(TagEnd::TableCell) => is_cell = false,
                Event::Text(text) if is_cell || heading.is_some() => {
                    append_to_heading_or_cell(&mut heading, &mut rows, &text)
                }
                Event::Code(code) if is_cell || heading.is_some() => {
                    append_to_heading_or_cell(&mut heading, &mut rows, &format!("`{code}`"));
                }
                _ => {}
            }
        }
        rows
    }
}

fn append_to_heading_or_cell(heading: &mut Option<String>, rows: &mut [Vec<String>], text: &str) {
    let cell = rows.last_mut().and_then(|row| row.last_mut());
    heading.as_mut().or(cell).into_iter().for_each(|open| open.push_str(text));
}

fn heading_to_anchor(heading: &str) -> String {
    let is_allowed = |letter: &char| letter.is_alphanumeric() || matches!(letter, ' ' | '-' | '_');
    heading
        .to_lowercase()
        .chars()
        .filter(is_allowed)
        .map(|letter| if letter == ' ' { '-' } else { letter })
        .collect()
}
