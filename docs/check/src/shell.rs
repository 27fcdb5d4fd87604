//! A minimal shell parser for the commands in the documentation. It handles comments, prompts, variables,
//! pipes, redirections, line continuations and loops.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

/// Shell keywords and wrappers that may precede a command.
const COMMAND_PREFIXES: [&str; 11] =
    ["do", "then", "else", "if", "while", "until", "!", "{", "time", "exec", "nohup"];
/// Shell keywords and builtins that start a statement with no program to check.
const NON_COMMAND_WORDS: [&str; 7] = ["for", "done", "fi", "}", "export", "alias", "cd"];

/// Parses a script into commands. Each command is a program name without its directory, followed by the
/// arguments.
///
/// # Errors
/// Returns a description of the first invalid or unsupported syntax.
pub(crate) fn parse_commands(text: &str) -> Result<Vec<Vec<String>>, &'static str> {
    let text = strip_prompts_and_output(text);
    let mut script = ShellParser {
        remaining_input: text.chars().peekable(),
        variables: BTreeMap::new(),
        commands: Vec::new(),
    };
    script.parse_until(None)?;
    Ok(script.commands)
}

/// Extracts the typed input from a terminal transcript. If any line starts with a `$ ` prompt, lines without
/// a prompt are treated as output and dropped, unless they continue a command.
fn strip_prompts_and_output(text: &str) -> String {
    if !text.lines().any(|line| line.starts_with("$ ")) {
        return text.to_owned();
    }
    let mut typed = String::new();
    let mut is_continuation = false;
    for line in text.lines() {
        let after_prompt = line.strip_prefix("$ ");
        if let Some(line) = after_prompt.or(is_continuation.then_some(line)) {
            typed.extend([line, "\n"]);
            is_continuation = line.ends_with('\\');
        }
    }
    typed
}

struct ShellParser<'a> {
    remaining_input: Peekable<Chars<'a>>,
    variables: BTreeMap<String, String>,
    commands: Vec<Vec<String>>,
}

impl ShellParser<'_> {
    /// Parses commands up to the character `end`, which closes a command substitution. If `end` is `None`,
    /// parses the rest of the input.
    fn parse_until(&mut self, end: Option<char>) -> Result<(), &'static str> {
        let mut words = Vec::new();
        loop {
            let next = self.remaining_input.peek().copied();
            if next == end {
                self.remaining_input.next();
                self.finish_command(words);
                return Ok(());
            }
            match next.ok_or("a substitution is not closed")? {
                ' ' | '\t' => drop(self.remaining_input.next()),
                '\n' | ';' | '&' | '|' | '(' | ')' => {
                    self.remaining_input.next();
                    self.finish_command(std::mem::take(&mut words));
                }
                '#' => while self.remaining_input.next_if(|next| *next != '\n').is_some() {},
                '<' | '>' => self.skip_redirection()?,
                _ => {
                    let word = self.parse_word()?;
                    // A number directly before a redirection, as in `2>&1`, is a file descriptor and not an
                    // argument.
                    let is_file_descriptor = matches!(self.remaining_input.peek(), Some('<' | '>'))
                        && word.as_ref().is_some_and(|word| word.chars().all(|digit| digit.is_ascii_digit()));
                    words.extend(word.filter(|_| !is_file_descriptor));
                }
            }
        }
    }

    fn skip_redirection(&mut self) -> Result<(), &'static str> {
        let mut arrows = String::new();
        while let Some(next) = self.remaining_input.next_if(|next| matches!(next, '<' | '>' | '&')) {
            arrows.push(next);
        }
        if arrows == "<<" {
            return Err("a here-document cannot be checked: show a file and the command");
        }
        while self.remaining_input.next_if_eq(&' ').is_some() {}
        self.parse_word().map(drop)
    }

    /// Parses one word, removing quotes and expanding variables. Returns `None` for an empty unquoted word,
    /// such as a line continuation.
    fn parse_word(&mut self) -> Result<Option<String>, &'static str> {
        let mut word = String::new();
        let mut is_quoted = false;
        while let Some(next) = self.remaining_input.next_if(|next| !" \t\n;&|()<>".contains(*next)) {
            match next {
                '\\' => word.extend(self.remaining_input.next().filter(|next| *next != '\n')),
                '\'' => {
                    is_quoted = true;
                    while let Some(next) = self.remaining_input.next_if(|next| *next != '\'') {
                        word.push(next);
                    }
                    self.remaining_input.next().ok_or("a quote is not closed")?;
                }
                '"' => {
                    is_quoted = true;
                    self.parse_double_quoted(&mut word)?;
                }
                '$' => word.push_str(&self.parse_expansion()?),
                '`' => return Err("write $(...) in place of backticks"),
                _ => word.push(next),
            }
        }
        Ok(Some(word).filter(|word| is_quoted || !word.is_empty()))
    }

    fn parse_double_quoted(&mut self, word: &mut String) -> Result<(), &'static str> {
        loop {
            match self.remaining_input.next().ok_or("a quote is not closed")? {
                '"' => return Ok(()),
                '\\' => word.extend(self.remaining_input.next()),
                '$' => word.push_str(&self.parse_expansion()?),
                next => word.push(next),
            }
        }
    }

    /// Parses the expansion after a `$`, and returns its value. An unset variable expands to `$NAME`, and a
    /// command substitution expands to the placeholder `OUTPUT`.
    fn parse_expansion(&mut self) -> Result<String, &'static str> {
        if self.remaining_input.next_if_eq(&'(').is_some() {
            self.parse_until(Some(')'))?;
            return Ok("OUTPUT".to_owned());
        }
        let is_braced = self.remaining_input.next_if_eq(&'{').is_some();
        let mut name = String::new();
        while let Some(next) =
            self.remaining_input.next_if(|next| next.is_ascii_alphanumeric() || *next == '_')
        {
            name.push(next);
        }
        if is_braced && self.remaining_input.next() != Some('}') {
            return Err("only plain variables can be checked");
        }
        Ok(self.variables.get(&name).cloned().unwrap_or(format!("${name}")))
    }

    fn finish_command(&mut self, words: Vec<String>) {
        let mut words =
            words.into_iter().skip_while(|word| COMMAND_PREFIXES.contains(&word.as_str())).peekable();
        while let Some((name, value)) = words.peek().and_then(|word| parse_assignment(word)) {
            self.variables.insert(name, value);
            words.next();
        }
        let Some(program) = words.next() else { return };
        if program == "export" {
            self.variables.extend(words.filter_map(|word| parse_assignment(&word)));
        } else if !NON_COMMAND_WORDS.contains(&program.as_str()) {
            let name = program.rsplit('/').next().unwrap_or(&program).to_owned();
            self.commands.push(std::iter::once(name).chain(words).collect());
        }
    }
}

fn parse_assignment(word: &str) -> Option<(String, String)> {
    let (name, value) = word.split_once('=')?;
    let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_name.then(|| (name.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_parses_to(text: &str, expected: &[&[&str]]) {
        assert_eq!(parse_commands(text).unwrap(), expected, "{text}");
    }

    #[test]
    fn parses_comments_quotes_and_line_continuations() {
        assert_parses_to("a b # c\n# d\ne f#g", &[&["a", "b"], &["e", "f#g"]]);
        assert_parses_to(r#"a 'b "c"' "d 'e'" '' f\ g"#, &[&["a", r#"b "c""#, "d 'e'", "", "f g"]]);
        assert_parses_to("a \\\n  --b c\n", &[&["a", "--b", "c"]]);
        assert_parses_to("a '[1,\n2]'", &[&["a", "[1,\n2]"]]);
    }

    #[test]
    fn parses_pipes_lists_and_redirections() {
        assert_parses_to(
            "a 2>&1 | b > c.txt; d >> e && f &\ng < h",
            &[&["a"], &["b"], &["d"], &["f"], &["g"]],
        );
        assert_parses_to("a|b", &[&["a"], &["b"]]);
    }

    #[test]
    fn ignores_output_lines_in_transcripts() {
        assert_parses_to("$ a \\\n  b\noutput | of it\n$ c\n", &[&["a", "b"], &["c"]]);
    }

    #[test]
    fn expands_variables_and_substitutions() {
        assert_parses_to("X=1 Y='2 3'; Z=4 a $X \"${Y}\" $N", &[&["a", "1", "2 3", "$N"]]);
        assert_parses_to("export BIN=target/release\n$BIN/a b", &[&["a", "b"]]);
        assert_parses_to(
            "ID=$(a create | b -r .id)\na get \"$ID\"",
            &[&["a", "create"], &["b", "-r", ".id"], &["a", "get", "OUTPUT"]],
        );
    }

    #[test]
    fn finds_commands_inside_loops() {
        assert_parses_to("for n in 1 2; do\n  a $n\ndone", &[&["a", "$n"]]);
        assert_parses_to("until a; do sleep 1; done", &[&["a"], &["sleep", "1"]]);
    }

    #[test]
    fn rejects_unsupported_syntax() {
        for text in ["a <<EOF\nb\nEOF", "a 'b", "a $(b", "a `b`", "a ${b:-c}"] {
            assert!(parse_commands(text).is_err(), "{text}");
        }
    }
}
