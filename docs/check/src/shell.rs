//! A minimal shell parser for the commands in the documentation. It handles comments, prompts, variables,
//! pipes, redirections, line continuations and loops.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

/// Shell keywords and wrappers that may precede a command.
const BEFORE: [&str; 11] = ["do", "then", "else", "if", "while", "until", "!", "{", "time", "exec", "nohup"];
/// Shell keywords and builtins that start a statement with no program to check.
const NO_COMMAND: [&str; 7] = ["for", "done", "fi", "}", "export", "alias", "cd"];

/// Parses a script into commands. Each command is a program name without its directory, followed by the
/// arguments.
///
/// # Errors
/// Returns a description of the first invalid or unsupported syntax.
pub(crate) fn commands(text: &str) -> Result<Vec<Vec<String>>, &'static str> {
    let text = typed(text);
    let mut script =
        Script { rest: text.chars().peekable(), variables: BTreeMap::new(), commands: Vec::new() };
    script.read(None)?;
    Ok(script.commands)
}

/// Extracts the typed input from a terminal transcript. If any line starts with a `$ ` prompt, lines without
/// a prompt are treated as output and dropped, unless they continue a command.
fn typed(text: &str) -> String {
    if !text.lines().any(|line| line.starts_with("$ ")) {
        return text.to_owned();
    }
    let mut typed = String::new();
    let mut goes_on = false;
    for line in text.lines() {
        let of_prompt = line.strip_prefix("$ ");
        if let Some(line) = of_prompt.or(goes_on.then_some(line)) {
            typed.extend([line, "\n"]);
            goes_on = line.ends_with('\\');
        }
    }
    typed
}

struct Script<'a> {
    rest: Peekable<Chars<'a>>,
    variables: BTreeMap<String, String>,
    commands: Vec<Vec<String>>,
}

impl Script<'_> {
    /// Parses commands up to the character `end`, which closes a command substitution. If `end` is `None`,
    /// parses the rest of the input.
    fn read(&mut self, end: Option<char>) -> Result<(), &'static str> {
        let mut words = Vec::new();
        loop {
            let next = self.rest.peek().copied();
            if next == end {
                self.rest.next();
                self.end_command(words);
                return Ok(());
            }
            match next.ok_or("a substitution is not closed")? {
                ' ' | '\t' => drop(self.rest.next()),
                '\n' | ';' | '&' | '|' | '(' | ')' => {
                    self.rest.next();
                    self.end_command(std::mem::take(&mut words));
                }
                '#' => while self.rest.next_if(|next| *next != '\n').is_some() {},
                '<' | '>' => self.skip_redirection()?,
                _ => {
                    let word = self.word()?;
                    // A number directly before a redirection, as in `2>&1`, is a file descriptor and not an
                    // argument.
                    let is_stream = matches!(self.rest.peek(), Some('<' | '>'))
                        && word.as_ref().is_some_and(|word| word.chars().all(|digit| digit.is_ascii_digit()));
                    words.extend(word.filter(|_| !is_stream));
                }
            }
        }
    }

    fn skip_redirection(&mut self) -> Result<(), &'static str> {
        let mut arrows = String::new();
        while let Some(next) = self.rest.next_if(|next| matches!(next, '<' | '>' | '&')) {
            arrows.push(next);
        }
        if arrows == "<<" {
            return Err("a here-document cannot be checked: show a file and the command");
        }
        while self.rest.next_if_eq(&' ').is_some() {}
        self.word().map(drop)
    }

    /// Parses one word, removing quotes and expanding variables. Returns `None` for an empty unquoted word,
    /// such as a line continuation.
    fn word(&mut self) -> Result<Option<String>, &'static str> {
        let (mut word, mut is_quoted) = (String::new(), false);
        while let Some(next) = self.rest.next_if(|next| !" \t\n;&|()<>".contains(*next)) {
            match next {
                '\\' => word.extend(self.rest.next().filter(|next| *next != '\n')),
                '\'' => {
                    is_quoted = true;
                    while let Some(next) = self.rest.next_if(|next| *next != '\'') {
                        word.push(next);
                    }
                    self.rest.next().ok_or("a quote is not closed")?;
                }
                '"' => {
                    is_quoted = true;
                    self.double_quoted(&mut word)?;
                }
                '$' => word.push_str(&self.value()?),
                '`' => return Err("write $(...) in place of backticks"),
                _ => word.push(next),
            }
        }
        Ok(Some(word).filter(|word| is_quoted || !word.is_empty()))
    }

    fn double_quoted(&mut self, word: &mut String) -> Result<(), &'static str> {
        loop {
            match self.rest.next().ok_or("a quote is not closed")? {
                '"' => return Ok(()),
                '\\' => word.extend(self.rest.next()),
                '$' => word.push_str(&self.value()?),
                next => word.push(next),
            }
        }
    }

    /// Parses the expansion after a `$`, and returns its value. An unset variable expands to `$NAME`, and a
    /// command substitution expands to the placeholder `OUTPUT`.
    fn value(&mut self) -> Result<String, &'static str> {
        if self.rest.next_if_eq(&'(').is_some() {
            self.read(Some(')'))?;
            return Ok("OUTPUT".to_owned());
        }
        let is_braced = self.rest.next_if_eq(&'{').is_some();
        let mut name = String::new();
        while let Some(next) = self.rest.next_if(|next| next.is_ascii_alphanumeric() || *next == '_') {
            name.push(next);
        }
        if is_braced && self.rest.next() != Some('}') {
            return Err("only plain variables can be checked");
        }
        Ok(self.variables.get(&name).cloned().unwrap_or(format!("${name}")))
    }

    fn end_command(&mut self, words: Vec<String>) {
        let mut words = words.into_iter().skip_while(|word| BEFORE.contains(&word.as_str())).peekable();
        while let Some((name, value)) = words.peek().and_then(|word| assignment(word)) {
            self.variables.insert(name, value);
            words.next();
        }
        let Some(program) = words.next() else { return };
        if program == "export" {
            self.variables.extend(words.filter_map(|word| assignment(&word)));
        } else if !NO_COMMAND.contains(&program.as_str()) {
            let name = program.rsplit('/').next().unwrap_or(&program).to_owned();
            self.commands.push(std::iter::once(name).chain(words).collect());
        }
    }
}

fn assignment(word: &str) -> Option<(String, String)> {
    let (name, value) = word.split_once('=')?;
    let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_name.then(|| (name.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: &[&[&str]]) {
        assert_eq!(commands(text).unwrap(), expected, "{text}");
    }

    #[test]
    fn comments_quotes_and_continued_lines() {
        check("a b # c\n# d\ne f#g", &[&["a", "b"], &["e", "f#g"]]);
        check(r#"a 'b "c"' "d 'e'" '' f\ g"#, &[&["a", r#"b "c""#, "d 'e'", "", "f g"]]);
        check("a \\\n  --b c\n", &[&["a", "--b", "c"]]);
        check("a '[1,\n2]'", &[&["a", "[1,\n2]"]]);
    }

    #[test]
    fn pipes_lists_and_redirections() {
        check("a 2>&1 | b > c.txt; d >> e && f &\ng < h", &[&["a"], &["b"], &["d"], &["f"], &["g"]]);
        check("a|b", &[&["a"], &["b"]]);
    }

    #[test]
    fn prompts_tell_commands_from_output() {
        check("$ a \\\n  b\noutput | of it\n$ c\n", &[&["a", "b"], &["c"]]);
    }

    #[test]
    fn variables_and_substitutions() {
        check("X=1 Y='2 3'; Z=4 a $X \"${Y}\" $N", &[&["a", "1", "2 3", "$N"]]);
        check("export BIN=target/release\n$BIN/a b", &[&["a", "b"]]);
        check(
            "ID=$(a create | b -r .id)\na get \"$ID\"",
            &[&["a", "create"], &["b", "-r", ".id"], &["a", "get", "OUTPUT"]],
        );
    }

    #[test]
    fn loops_hide_no_command() {
        check("for n in 1 2; do\n  a $n\ndone", &[&["a", "$n"]]);
        check("until a; do sleep 1; done", &[&["a"], &["sleep", "1"]]);
    }

    #[test]
    fn what_cannot_be_checked_is_said() {
        for text in ["a <<EOF\nb\nEOF", "a 'b", "a $(b", "a `b`", "a ${b:-c}"] {
            assert!(commands(text).is_err(), "{text}");
        }
    }
}
